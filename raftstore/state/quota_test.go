package state

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A server of level 2 must refuse such a snapshot, whoever saved it: it would ignore the limits.
func TestQuota_NeedsLevel4WhileItHasNewerFields(t *testing.T) {
	set := func(q *musterv1.Quota) *musterv1.Command {
		return &musterv1.Command{Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "g", Quota: q}}}
	}
	for _, q := range []*musterv1.Quota{{DenyXdsResources: proto.Bool(true)}, {CompiledBytes: proto.Uint64(1)}} {
		s := do(t, New(), &musterv1.Group{Id: "g"}, set(&musterv1.Quota{Objects: proto.Uint64(5)}), set(q))
		restored, err := RestoreEncoded(s.EncodedFor(level.Oldest))
		if err != nil {
			t.Fatal(err)
		}
		if restored.Level() != 4 {
			t.Errorf("%v: restored at level %s", q, restored.Level())
		}
		s = do(t, s, set(&musterv1.Quota{DenyXdsResources: proto.Bool(false), CompiledBytes: proto.Uint64(0)}))
		if s.Level() != level.Oldest {
			t.Errorf("%v: level %s after a reset", q, s.Level())
		}
	}
}
