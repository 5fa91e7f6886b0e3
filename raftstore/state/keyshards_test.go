package state

import (
	"strconv"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestWithTrustOf_KeepsKeyShards(t *testing.T) {
	for _, c := range []struct {
		name         string
		backup       uint32
		ssls         int
		shards, want bool
	}{
		{"the same level", GroupLevel, 1, true, true},
		{"a lower level", 5, 1, true, true},
		{"a level that cannot store it", 3, 1, true, false},
		{"more ssls than may fit", GroupLevel, sslsBesideShards + 1, true, false},
		{"a group without shards", GroupLevel, 1, false, false},
	} {
		backup := do(t, New(), &musterv1.Group{Id: "g", Level: c.backup})
		keys := commit("g", put(consumer("a")))
		keys.KeyShards = c.shards
		current := backup
		if c.backup != GroupLevel {
			current = do(t, current, setLevel(GroupLevel))
		}
		current = do(t, current, keys)
		ssls := commit("g")
		for i := range c.ssls {
			ssls.Changes = append(ssls.Changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: strconv.Itoa(i)}}}))
		}
		backup = do(t, backup, ssls)
		restored, err := RestoreEncoded(backup.WithTrustOf(current, nil, time.Time{}).Encoded())
		if err != nil {
			t.Fatal(err)
		}
		if got := group(t, restored, "g").View().KeyShards(); got != c.want || group(t, backup, "g").View().KeyShards() {
			t.Errorf("%s: KeyShards = %t, want %t and an unchanged backup", c.name, got, c.want)
		}
	}
}
