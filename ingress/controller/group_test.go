package controller

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// grantsClaims is a server that accepts every update of a group.
type grantsClaims struct{ musterv1.AdminServiceClient }

func (grantsClaims) UpdateGroup(context.Context, *musterv1.UpdateGroupRequest, ...grpc.CallOption) (*musterv1.UpdateGroupResponse, error) {
	return &musterv1.UpdateGroupResponse{}, nil
}

func TestClaim_WarnsOfARolloutPlan(t *testing.T) {
	for plan, warns := range map[string]bool{"": false, "5%:2m": true} {
		var log strings.Builder
		g := &group{admin: grantsClaims{}, id: "edge", manager: "controller", log: slog.New(slog.NewTextHandler(&log, nil))}
		err := g.claim(t.Context(), &musterv1.Group{Id: "edge", Type: state.TypeIngressController, Rollout: plan})
		if err != nil || strings.Contains(log.String(), "does not stage") != warns {
			t.Errorf("plan %q: %v, and the log has %s", plan, err, &log)
		}
	}
}
