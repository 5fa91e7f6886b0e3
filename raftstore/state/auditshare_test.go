package state

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func withRecords(t *testing.T, s *State, id string, records ...*musterv1.AuditRecord) *State {
	t.Helper()
	encoded, err := proto.Marshal(&musterv1.AuditRecords{Records: records})
	if err != nil {
		t.Fatal(err)
	}
	s, _ = s.Apply(&musterv1.Command{Time: at(1), Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Id: []byte(id), Records: encoded}}})
	return s
}

// keptRecords returns the revisions of the kept records by owner, the newest batch first.
func keptRecords(t *testing.T, s *State) map[string][]uint64 {
	t.Helper()
	kept := map[string][]uint64{}
	for b := range s.Audit() {
		all := &musterv1.AuditRecords{}
		if err := proto.Unmarshal(b.GetRecords(), all); err != nil {
			t.Fatal(err)
		}
		for _, r := range all.GetRecords() {
			kept[AuditOwner(r)] = append(kept[AuditOwner(r)], r.GetRevision())
		}
	}
	return kept
}

func TestAudit_AFloodPushesOutOnlyItsOwnRecords(t *testing.T) {
	for name, flood := range map[string]*musterv1.AuditRecord{
		"in its group":       {Author: "eve", Group: "shop"},
		"about the cluster":  {Author: "eve"},
		"in another's group": {Author: "eve", Group: "bank", Outsider: true},
	} {
		for groupLevel, owners := range map[uint32]int{0: 1, 3: 1, 4: 3} { // levels 2 and 3 keep the rule of their servers
			record := func(i uint64) *musterv1.AuditRecord {
				r := proto.CloneOf(flood)
				r.Revision, r.Detail = i, strings.Repeat("x", MaxAuditBytes/4)
				return r
			}
			s := do(t, New(), &musterv1.Group{Id: "g", Level: groupLevel})
			s = withRecords(t, s, "mixed", &musterv1.AuditRecord{Author: "bob", Group: "bank"}, record(0), &musterv1.AuditRecord{Author: "ann"})
			for i := range uint64(4) {
				s = withRecords(t, s, fmt.Sprint(i), record(1+i))
			}
			restored, err := RestoreEncoded(s.Encoded())
			if err != nil {
				t.Fatal(err)
			}
			s, restored = withRecords(t, s, "last", record(5)), withRecords(t, restored, "last", record(5))
			kept := keptRecords(t, s)
			if len(kept) != owners || !slices.Equal(kept[AuditOwner(flood)], []uint64{5, 4, 3}) || s.audit.bytes > MaxAuditBytes {
				t.Errorf("%s, level %d: kept %v in %d bytes", name, groupLevel, kept, s.audit.bytes)
			}
			if other := keptRecords(t, restored); !maps.EqualFunc(kept, other, slices.Equal) || s.audit.bytes != restored.audit.bytes {
				t.Errorf("%s, level %d: a restored state kept %v", name, groupLevel, other)
			}
		}
	}
}

func TestJoinTokens_AreLimitedPerGroup(t *testing.T) {
	token := func(group string, i int) *musterv1.JoinToken {
		hash := sha256.Sum256(fmt.Append(nil, group, i))
		return &musterv1.JoinToken{Sha256: hash[:], Group: group, ExpiresAt: at(60)}
	}
	tokens := New().joining.tokens.Txn()
	for i := range maxJoinTokens - 1 {
		tokens.Insert(token("g", i).GetSha256(), token("g", i))
	}
	for groupLevel, perGroup := range map[uint32]bool{0: false, 3: false, 4: true} {
		s := do(t, New(), &musterv1.Group{Id: "g", Level: groupLevel})
		s.joining.tokens = tokens.Commit()
		for i, c := range []struct {
			group    string
			accepted bool
		}{{"g", true}, {"g", false}, {"other", perGroup}, {"", perGroup}} {
			var res Result
			if s, res = s.Apply(changeJoining(0, token(c.group, -1-i))); (res.Err == nil) != c.accepted {
				t.Errorf("level %d, token %d for %q: %v", groupLevel, i, c.group, res.Err)
			}
		}
	}
}
