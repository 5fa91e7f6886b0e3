package state

import (
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestQuota_AResetLeavesNoField(t *testing.T) {
	set := func(q *musterv1.Quota) *musterv1.Command {
		return &musterv1.Command{Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "g", Quota: q}}}
	}
	for _, q := range []*musterv1.Quota{{DenyXdsResources: proto.Bool(true)}, {CompiledBytes: proto.Uint64(1)}} {
		s := do(t, New(), &musterv1.Group{Id: "g"}, set(&musterv1.Quota{Objects: proto.Uint64(5)}), set(q))
		s = do(t, s, set(&musterv1.Quota{DenyXdsResources: proto.Bool(false), CompiledBytes: proto.Uint64(0)}))
		if got := group(t, s, "g").Meta().GetQuota(); !proto.Equal(got, &musterv1.Quota{Objects: proto.Uint64(5)}) {
			t.Errorf("%v: %v after a reset", q, got)
		}
	}
}
