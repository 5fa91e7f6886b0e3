package server

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/top"
)

func FuzzPeerMessage(f *testing.F) {
	// One seed for each kind, so that a new kind without a handler here fails without fuzzing.
	fields := (&musterv1.PeerMessage{}).ProtoReflect().Descriptor().Fields()
	seeds := []*musterv1.PeerMessage{
		{}, {Message: &musterv1.PeerMessage_PresenceRequest{PresenceRequest: &musterv1.PresenceRequest{Instance: "x", Since: 7}}},
	}
	for i := range fields.Len() {
		m := &musterv1.PeerMessage{}
		m.ProtoReflect().Mutable(fields.Get(i))
		seeds = append(seeds, m)
	}
	for _, m := range seeds {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	messages := peerMessages{
		newPresence(peerOf{&peerNet{}, "a"}, fleet.New(fleet.Config{Now: time.Now}), f.TempDir(), "v", "addr", slog.New(slog.DiscardHandler)),
		func(context.Context, *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
			return &musterv1.WriteResponse{Outcome: &musterv1.WriteResponse_Status{}}, nil
		},
		func(*musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) { return &musterv1.LeaseResponse{}, nil },
		func(context.Context, *musterv1.ServerReportRequest) (*musterv1.ServerReport, error) {
			return &musterv1.ServerReport{}, nil
		},
		func(context.Context, *musterv1.ConsoleSessionRequest) (*musterv1.ConsoleSessionResponse, error) {
			return &musterv1.ConsoleSessionResponse{}, nil
		},
		(&rollouts{}).progressHere,
		&rollouts{},
		top.New(top.Config{Group: func(string) (*state.Group, bool) { return nil, false }}),
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		response, err := messages.handle(t.Context(), message)
		if err != nil {
			return
		}
		m := &musterv1.PeerMessage{}
		if err := proto.Unmarshal(response, m); err != nil || m.GetMessage() == nil {
			t.Fatalf("response %x: %v", response, err)
		}
	})
}
