package controller

import (
	"context"
	"log/slog"
	"maps"
	"testing"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// labelledGroup is a server with one group that a controller has claimed.
type labelledGroup struct {
	musterv1.AdminServiceClient
	meta *musterv1.Group
}

func (s labelledGroup) GetGroup(context.Context, *musterv1.GetGroupRequest, ...grpc.CallOption) (*musterv1.GetGroupResponse, error) {
	return &musterv1.GetGroupResponse{Group: s.meta}, nil
}

func (s labelledGroup) UpdateGroup(_ context.Context, r *musterv1.UpdateGroupRequest, _ ...grpc.CallOption) (*musterv1.UpdateGroupResponse, error) {
	s.meta.Labels = r.GetGroup().GetLabels()
	return &musterv1.UpdateGroupResponse{}, nil
}

func TestAcceptUpgrade_LabelsTheGroupOnceItIsWritten(t *testing.T) {
	meta := &musterv1.Group{Id: "edge", ManagedBy: new("controller"), Labels: map[string]string{"env": "prod"}}
	g := &group{admin: labelledGroup{meta: meta}, id: "edge", manager: "controller", log: slog.New(slog.DiscardHandler), digests: map[resource.Key]string{}}
	round := func(want map[string]string) {
		t.Helper()
		err := g.read(t.Context())
		if err == nil && g.unaccepted != nil {
			err = g.acceptUpgrade(t.Context())
		}
		if err != nil || !maps.Equal(meta.GetLabels(), want) {
			t.Fatalf("%v, and the labels are %v, want %v", err, meta.GetLabels(), want)
		}
	}
	g.waiting = []string{"shop"} // its objects may still be those of 0.7
	round(map[string]string{"env": "prod"})
	g.waiting = nil
	round(map[string]string{"env": "prod", "muster/accept-upgrade": "0.8"})
	if err := g.read(t.Context()); err != nil || g.unaccepted != nil {
		t.Errorf("%v, or the group would be labelled again", err)
	}
}
