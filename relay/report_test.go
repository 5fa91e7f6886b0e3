package relay

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// reporting is a reporter with two data planes, whose upstream has confirmed the first report.
type reporting struct {
	reporter
	streams []*xds.Stream
	now     time.Time
	acked   uint64
}

func newReporting() *reporting {
	r := &reporting{now: time.Unix(1000, 0)}
	r.reporter = reporter{id: "relay", groups: &subscriptions{subscriber: &subscriber{disk: disk.New("")}}, goodbye: newGoodbye(), fleet: fleet.New(fleet.Config{Now: func() time.Time { return r.now }})}
	r.fleet.Published("g", wire.NewVersion(1, 1))
	for i := range 2 {
		s := &xds.Stream{ID: uint64(i + 1), Group: "g", Node: fmt.Sprint("dp-", i)}
		r.fleet.Connected(s)
		r.fleet.Subscribed(s, xds.Subscribed{TypeURL: wire.ClusterType})
		r.streams = append(r.streams, s)
	}
	r.answered(&musterv1.AttendResponse{})
	r.answered(&musterv1.AttendResponse{Received: r.due(true, r.now).GetNumber()})
	return r
}

// next returns the report that follows an acknowledgement of all data planes.
func (r *reporting) next() *musterv1.RelayReport {
	r.acked++
	for _, s := range r.streams {
		r.fleet.Synced(s, wire.NewVersion(1, r.acked))
	}
	for ; ; r.now = r.now.Add(reportUrgent) {
		if report := r.due(true, r.now); report != nil {
			return report
		}
	}
}

func TestReporter_UsesBatchesWhoseMembersTheUpstreamKnows(t *testing.T) {
	r := newReporting()
	report := r.next()
	if len(report.GetCohorts().GetCohorts()) != 1 || len(report.GetDataPlanes()) != 0 {
		t.Fatalf("got %v", report)
	}
	r.answered(&musterv1.AttendResponse{Received: report.GetNumber(), Unknown: []*musterv1.DataPlaneSet{report.GetCohorts().GetCohorts()[0].GetMembers()}})
	if report = r.next(); len(report.GetDataPlanes()) != 2 {
		t.Errorf("after the upstream did not know the members: %v", report)
	}
}

func TestStatus_BatchesPassThroughNestedRelays(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	region := newRelay(t, "region", []string{c.addr()})
	site := newRelay(t, "site", []string{region.addr()})
	const planes = 4
	for i := range planes {
		newPlane(t, fmt.Sprint("dp-", i), "edge", []string{site.addr()})
	}
	for port := range int32(3) {
		revision := c.service("edge", "s", 80+port)
		testwait.Until(t, "all are synced", func() bool {
			n := 0
			for _, dp := range c.planes("edge").GetDataPlanes() {
				if isSynced(dp) && dp.GetRevision() == revision && len(dp.GetHops()) == 2 && dp.GetHops()[1].GetRevision() == revision {
					n++
				}
			}
			return n == planes
		})
	}
}

func TestReporter_CollectsLongerForAWaitWithManyDataPlanes(t *testing.T) {
	for planes, want := range map[int]time.Duration{2: reportUrgent, 1000: reportUrgent, 3000: 3 * reportUrgent} {
		r, sub := newReporting(), &subscription{id: "g"}
		sub.served.Store(new(wire.NewVersion(1, 1)))
		r.groups.groups = map[string]*subscription{"g": sub}
		for i := len(r.streams); i < planes; i++ {
			r.fleet.Connected(&xds.Stream{ID: uint64(i + 1), Group: "g", Node: fmt.Sprint("dp-", i)})
		}
		r.groups.published.requireWhole() // as for any new group
		r.answered(&musterv1.AttendResponse{Urgent: true, Received: r.next().GetNumber()})
		before := r.now
		r.next()
		if r.now.Sub(before) != want {
			t.Errorf("%d data planes: a report after %v, want %v", planes, r.now.Sub(before), want)
		}
	}
}
