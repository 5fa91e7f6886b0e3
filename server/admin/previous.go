package admin

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

const _ = uint(8 - release.Current)

// forwardedRaise returns the transaction of `muster group update --level 7` at a server of 0.7. That is the remedy for an upgrade
// that has stopped at its first server, which leads if no server of 0.7 can. It sets no mark, so 0.7 can apply it.
func forwardedRaise(ctx context.Context, req *musterv1.UpdateGroupRequest) (*transaction, error) {
	if req.GetGroup().GetLevel() != state.GroupLevel {
		return nil, &state.InvalidError{Field: "group.level", Reason: fmt.Sprintf("must be %d, because the leader runs %s", state.GroupLevel, release.Current)}
	}
	return &transaction{
		group: req.GetGroup().GetId(), editsAll: editsAllGroups(ctx),
		command: func(g *state.Group) (draft, error) {
			commit := &musterv1.CommitCommand{Message: fmt.Sprintf("set level %d", state.GroupLevel)}
			return raiseOf(g, commit, func(changes upgrade.Changes, _ *state.Group) bool { return changes.Block() })
		},
	}, nil
}
