package admin

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

func TestDeprecated_Names(t *testing.T) {
	leader, follower := newHarness(t), newHarness(t)
	leader.group("g")
	follower.store.follower = true
	var log strings.Builder
	cfg := follower.svc.cfg
	cfg.Forward, cfg.Logger = nil, slog.New(slog.NewTextHandler(&log, nil))
	cfg.AskLeader = func(ctx context.Context, _ bool, req *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
		return leader.svc.Write(ctx, req)
	}
	svc, ctx := New(cfg), auth.WithIdentity(t.Context(), auth.Identity{Name: "ann", Role: auth.RoleAdmin})

	resp, err := svc.Commit(ctx, &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("pay", "10.0.0.1"))}})
	if err != nil || resp.GetRevision() != 1 {
		t.Errorf("forwarded commit: %v, %v", resp, err)
	}
	if _, err := svc.RemovePeer(ctx, &musterv1.RemovePeerRequest{Id: "b"}); err != nil || !strings.Contains(log.String(), "author=ann") {
		t.Errorf("%v; the log has %q", err, &log)
	}
}
