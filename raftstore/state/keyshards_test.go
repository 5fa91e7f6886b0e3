package state

import (
	"strconv"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestWithTrustOf_KeepsKeyShards(t *testing.T) {
	for _, c := range []struct {
		name         string
		backup       level.Level
		ssls         int
		shards, want bool
	}{
		{"the same level", level.Newest, 1, true, true},
		{"a lower level", 5, 1, true, true},
		{"a level that cannot store it", 3, 1, true, false},
		{"more ssls than may fit", level.Newest, sslsBesideShards + 1, true, false},
		{"a group without shards", level.Newest, 1, false, false},
	} {
		backup := do(t, New(), &musterv1.Group{Id: "g", Level: uint32(c.backup)})
		keys := commit("g", put(consumer("a")))
		keys.KeyShards = c.shards
		current := backup
		if c.backup != level.Newest {
			current = do(t, current, setLevel(uint32(level.Newest)))
		}
		current = do(t, current, keys)
		ssls := commit("g")
		for i := range c.ssls {
			ssls.Changes = append(ssls.Changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: strconv.Itoa(i)}}}))
		}
		backup = do(t, backup, ssls)
		restored, err := RestoreEncoded(backup.WithTrustOf(current, nil, level.Newest, time.Time{}).Encoded())
		if err != nil {
			t.Fatal(err)
		}
		if got := group(t, restored, "g").View().KeyShards(); got != c.want || group(t, backup, "g").View().KeyShards() {
			t.Errorf("%s: KeyShards = %t, want %t and an unchanged backup", c.name, got, c.want)
		}
	}
}
