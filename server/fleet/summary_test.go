package fleet

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

func TestSummarize(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("g", rev(7))
	connect(r, 1, "synced").ack(wire.ClusterType, 7)
	connect(r, 2, "stale").ack(wire.ClusterType, 6)
	connect(r, 3, "refusing").nack(wire.ClusterType, "a", "bad").nack(wire.ClusterType, "b", "bad")
	connect(r, 4, "refusing-too").nack(wire.ClusterType, "b", "bad")
	r.Disconnected(connect(r, 5, "lost").nack(wire.ClusterType, "c", "bad").s, nil)
	stopped := connect(r, 6, "stopped")
	r.Stopped(stopped.s)
	r.Disconnected(stopped.s, nil)
	inG := []*musterv1.RelayedVersion{{Group: "g"}}
	r.MergePeerRelays("srv-2", []*musterv1.RelayState{
		{Id: "north", Connected: true, Groups: inG}, {Id: "south", LastSeen: stamp(r.cfg.Now()), Groups: inG},
		{Id: "synced", Connected: true, Agent: true, Groups: inG}, {Id: "elsewhere", Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "h"}}},
	})

	got := &musterv1.GroupSummary{Group: &musterv1.Group{Id: "g", Epoch: 1, Revision: 7}}
	r.Summarize([]*musterv1.GroupSummary{{Group: &musterv1.Group{Id: "unpublished"}}, got})
	if !proto.Equal(got.GetDataPlanes(), &musterv1.DataPlaneCounts{Synced: 1, Stale: 1, Nacked: 2, Offline: 2, Stopped: 1}) ||
		got.GetRefusedObjects() != 1 || got.GetRefusals()[0].GetDataPlanes() != 2 || got.GetRelays() != 1 || got.GetOfflineRelays() != 1 {
		t.Error(got)
	}
}

// BenchmarkSummarize is what all watchers of a server cost together each second, with 200 groups and 10,000 data planes.
func BenchmarkSummarize(b *testing.B) {
	r := New(Config{Server: "srv-1", Now: (&clock{}).now})
	summaries := make([]*musterv1.GroupSummary, 200)
	for i := range summaries {
		group := fmt.Sprint("g", i)
		summaries[i] = &musterv1.GroupSummary{Group: &musterv1.Group{Id: group}}
		r.Published(group, rev(1))
		for j := range uint64(50) {
			connect(r, uint64(i)*50+j, fmt.Sprint("dp", j), func(s *xds.Stream) { s.Group = group }).ack(wire.ClusterType, 1)
		}
	}
	for b.Loop() {
		r.Summarize(summaries)
	}
}
