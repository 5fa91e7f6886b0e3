package fleet

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// uplink carries the reports of one registry to another, as a relay's stream or between servers.
type uplink struct {
	from, to      *Registry
	peer, batches bool
	stream, since uint64
}

// send delivers one report, and returns it.
func (l *uplink) send() Report {
	report := l.from.Report(l.since, l.batches)
	l.since = report.Until
	id, served := l.from.cfg.Server, l.from.find("g").current
	m := proto.CloneOf(&musterv1.RelayReport{DataPlanes: report.DataPlanes, Cohorts: report.Cohorts, Relays: l.from.RelayStates()})
	if l.peer {
		l.to.MergePeerRelays(id, m.GetRelays())
		_, unknown := l.to.MergePeerReport(id, "instance", m.GetDataPlanes(), m.GetCohorts())
		l.from.ReportSingly(unknown)
		return report
	}
	if l.stream == 0 {
		l.stream, _ = l.to.RelayJoined(id, "test", "127.0.0.1:1")
	}
	self := &musterv1.RelayState{Id: id, Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "g", Epoch: served.Epoch, Revision: served.Revision}}}
	m.Relays = append([]*musterv1.RelayState{self}, m.GetRelays()...)
	l.from.ReportSingly(l.to.MergeRelayReport(l.stream, m, anything))
	return report
}

func (l *uplink) cut() {
	if l.peer {
		l.to.PeerLost(l.from.cfg.Server)
	} else {
		l.to.RelayLeft("", l.stream)
	}
	l.stream, l.since = 0, 0
}

// network is relays a and b below relay mid, mid and c below a server, and a follower.
type network struct {
	clock                          *clock
	a, b, c, mid, server, follower *Registry
	links                          []*uplink // bottom up
}

func newNetwork(t *testing.T, batches func() bool) *network {
	t.Helper()
	n := &network{}
	_, n.clock = newRegistry(t)
	node := func(id string) *Registry { return New(Config{Server: id, Now: n.clock.now}) }
	n.a, n.b, n.c, n.mid, n.server, n.follower = node("a"), node("b"), node("c"), node("mid"), node("server"), node("follower")
	n.links = []*uplink{{from: n.a, to: n.mid}, {from: n.b, to: n.mid}, {from: n.mid, to: n.server}, {from: n.c, to: n.server}, {from: n.server, to: n.follower, peer: true}}
	for _, l := range n.links {
		l.batches = batches()
	}
	n.publish(1)
	return n
}

func always() bool { return true }

func (n *network) nodes() []*Registry { return []*Registry{n.a, n.b, n.c, n.mid, n.server, n.follower} }

func (n *network) publish(v uint64) {
	for _, r := range n.nodes() {
		r.Published("g", rev(v))
	}
}

// flush sends everything up, and returns the number of single data planes and of batches.
func (n *network) flush() (singles, batches int) {
	for _, l := range n.links {
		for more := true; more; {
			report := l.send()
			singles, batches, more = singles+len(report.DataPlanes), batches+len(report.Cohorts.GetCohorts()), report.More
		}
	}
	return singles, batches
}

// connectMany connects data planes that are at revision 1.
func connectMany(r *Registry, count int, change ...func(*xds.Stream)) (planes []*dp) {
	for i := range count {
		planes = append(planes, connect(r, uint64(i+1), fmt.Sprintf("dp-%d", i), change...).subscribe(wire.ClusterType).synced(1))
	}
	return planes
}

// simulation applies the random events of a seed to a network.
type simulation struct {
	*network
	rand     *rand.Rand
	halfOpen bool // data planes also move without closing their stream
	revision uint64
	streams  uint64
	planes   [24]*dp
	acked    map[string]uint64 // the newest revision that each data plane ever acknowledged
}

func (s *simulation) step() {
	s.clock.advance(time.Second)
	i, link := s.rand.IntN(len(s.planes)), s.links[s.rand.IntN(len(s.links))]
	switch x := s.rand.IntN(100); {
	case x < 8:
		s.revision++
		s.publish(s.revision)
	case x < 40:
		link.send()
	case x < 41:
		link.cut()
	case x < 65: // one event for many data planes
		event, share := s.rand.IntN(6), s.rand.Float64()
		for _, d := range s.planes {
			if d != nil && s.rand.Float64() < share {
				s.event(d, event)
			}
		}
	case s.planes[i] == nil || (s.halfOpen && x < 70):
		s.streams++
		id, agent := fmt.Sprintf("dp-%d", i), []string{"envoy/1.40.0", "muster-gateway/0.1.0"}[i%2]
		s.planes[i] = connect(s.nodes()[s.rand.IntN(5)], s.streams, id, func(st *xds.Stream) { st.UserAgent = agent }).subscribe(wire.ClusterType)
	case x < 74:
		s.planes[i].disconnect()
		s.planes[i] = nil
	default:
		s.event(s.planes[i], s.rand.IntN(10))
	}
}

func (s *simulation) event(d *dp, event int) {
	switch event {
	case 0, 1:
		d.synced(s.revision)
		s.acked[d.s.Node] = s.revision
	case 2:
		d.r.Sent(d.s, xds.Sent{TypeURL: wire.ClusterType, To: rev(s.revision)})
	case 3:
		d.ack(wire.ClusterType, s.revision)
		s.acked[d.s.Node] = s.revision
	case 4:
		d.r.Subscribed(d.s, xds.Subscribed{TypeURL: wire.ListenerType, Names: int(s.revision % 3), Wildcard: s.rand.IntN(4) == 0})
	case 5:
		warnings := []string{fmt.Sprint("warning ", s.rand.IntN(2))}
		d.s.Warnings = func() []string { return warnings }
		d.subscribe(wire.ClusterType)
	case 6:
		d.nack(wire.ClusterType, "pay", "bad timeout")
	case 7:
		d.ack(wire.ClusterType, s.revision, "pay")
		s.acked[d.s.Node] = s.revision
	case 8:
		d.r.Cleared(d.s, xds.Cleared{TypeURL: wire.ClusterType, Names: []string{"pay"}})
	case 9:
		d.r.Ahead(d.s, rev(s.revision+1))
	}
}

// statusOf returns what a registry shows: the list, the progress of a wait, and the metrics.
func statusOf(r *Registry, revision uint64) (list *musterv1.ListDataPlanesResponse, wait *musterv1.WaitResponse, metrics []any) {
	list = &musterv1.ListDataPlanesResponse{DataPlanes: r.List("g", ListOptions{Types: true}), Relays: r.Relays("g")}
	wait, _, _ = r.find("g").progress(WaitSpec{Version: rev(revision), Percent: 50, Min: 1}, nil, r.cfg.Now())
	for _, p := range slices.Concat(list.GetDataPlanes(), wait.GetMissing()) {
		p.AckedAt = nil // a batch has that of its last member
	}
	return list, wait, []any{r.Counts(), r.OfflineCounts(), r.Live("g")}
}

func wantSameStatus(t *testing.T, step int, got, want *simulation) {
	t.Helper()
	for i, r := range got.nodes()[3:] {
		list, wait, metrics := statusOf(r, got.revision)
		wantList, wantWait, wantMetrics := statusOf(want.nodes()[3+i], want.revision)
		if !proto.Equal(list, wantList) || !proto.Equal(wait, wantWait) || !reflect.DeepEqual(metrics, wantMetrics) {
			for j, p := range list.GetDataPlanes()[:min(len(list.GetDataPlanes()), len(wantList.GetDataPlanes()))] {
				if !proto.Equal(p, wantList.GetDataPlanes()[j]) {
					t.Fatalf("step %d: %s shows\n%v\nwant\n%v", step, r.cfg.Server, p, wantList.GetDataPlanes()[j])
				}
			}
			t.Fatalf("step %d: %s shows\n%v\n%v\n%v\nwant\n%v\n%v\n%v", step, r.cfg.Server, list, wait, metrics, wantList, wantWait, wantMetrics)
		}
	}
}

func TestReport_BatchesGiveTheSameStatusAsSingleReports(t *testing.T) {
	testmode.SkipIfShort(t)
	for seed := range uint64(24) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			simulate := func(batches func() bool) *simulation {
				return &simulation{network: newNetwork(t, batches), rand: rand.New(rand.NewPCG(seed, 1)), halfOpen: seed%3 == 0, revision: 1, acked: map[string]uint64{}}
			}
			// With odd seeds, some reports have no batches.
			mix := rand.New(rand.NewPCG(seed, 2))
			got, want := simulate(func() bool { return seed%2 == 0 || mix.IntN(3) > 0 }), simulate(func() bool { return false })
			for step := range 500 {
				got.step()
				want.step()
				if step%5 != 0 { // batches also replace each other unread
					continue
				}
				for _, s := range []*simulation{got, want} {
					for _, r := range s.nodes() {
						for _, p := range r.List("g", ListOptions{}) {
							if p.GetState() == synced && s.acked[p.GetId()] < s.revision {
								t.Fatalf("step %d: %s shows %s as synced at %d; it acknowledged %d", step, r.cfg.Server, p.GetId(), s.revision, s.acked[p.GetId()])
							}
						}
					}
					// Which of two connections with one id is shown may take another report for each hop.
					for i := 0; s.halfOpen && step%25 == 0 && i < 4; i++ {
						for _, l := range s.links {
							s.clock.advance(time.Second)
							l.send()
						}
					}
				}
				if !got.halfOpen || step%25 == 0 {
					wantSameStatus(t, step, got, want)
				}
			}
		})
	}
}

func TestReport_AcknowledgementsVisitNoDataPlaneUpstream(t *testing.T) {
	n := newNetwork(t, always)
	planes := connectMany(n.a, rosterSize+100)
	n.flush()
	n.publish(2)
	for _, d := range planes[1:] {
		d.synced(2)
	}
	if singles, batches := n.flush(); singles != 0 || batches != 6 {
		t.Errorf("%d single data planes and %d batches were reported, want one batch for each of two rosters and three hops", singles, batches)
	}
	for _, r := range []*Registry{n.mid, n.server, n.follower} {
		for _, ro := range r.find("g").reported {
			for _, p := range ro.planes {
				if p.acked != rev(1) {
					t.Fatalf("%s visited %s", r.cfg.Server, p.id)
				}
			}
		}
		wantState(t, r, "dp-0", stale, 1)
		wantState(t, r, "dp-1", synced, 2)
		wantState(t, r, fmt.Sprint("dp-", rosterSize+99), synced, 2)
	}
	for _, d := range planes {
		d.disconnect()
	}
	n.flush()
	if g := n.a.find("g"); len(g.rosters) != 0 {
		t.Errorf("%d rosters remain without data planes", len(g.rosters))
	}
}

// Long warnings make a report too large for one message.
func TestReport_CutReportsLoseNothingAndHideNoRefusal(t *testing.T) {
	for _, batches := range []bool{true, false} {
		n := newNetwork(t, always)
		up := n.links[2]
		up.batches = batches
		warnings := []string{strings.Repeat("w", reportBytes/10)}
		planes := connectMany(n.a, 50, func(s *xds.Stream) { s.Warnings = func() []string { return warnings } })
		n.flush()
		n.publish(2)
		for _, d := range planes[:25] {
			d.nack(wire.ClusterType, "pay", "bad timeout")
		}
		for n.links[0].send().More {
			continue
		}
		for _, d := range planes {
			d.synced(2)
		}
		n.links[0].send()
		// The refusals are now queued behind the batch.
		n.mid.ReportSingly([]*musterv1.DataPlaneSet{{Group: "g", Roster: 1, Words: []uint64{1<<25 - 1}}})
		reports := 0
		for more := true; more; reports++ {
			more = up.send().More
			for _, d := range planes[:25] {
				if one(t, n.server, d.s.Node).GetState() == synced {
					t.Fatalf("batches %t: %s refuses revision 2 and is shown as synced", batches, d.s.Node)
				}
			}
		}
		if got := n.server.Counts()["g"]; got != (Counts{Synced: 25, Nacked: 25}) || reports < 3 {
			t.Errorf("batches %t: %+v after %d reports", batches, got, reports)
		}
	}
}

func TestReport_UnknownMembersAreReportedSingly(t *testing.T) {
	n := newNetwork(t, always)
	planes := connectMany(n.c, 3)
	n.server.Dropped("g")
	n.links[3].send() // skipped
	n.publish(2)
	for _, d := range planes {
		d.synced(2)
	}
	n.flush()
	n.flush()
	if got := n.follower.List("g", ListOptions{}); len(got) != 3 {
		t.Fatalf("the follower has %v", got)
	}
	wantState(t, n.follower, "dp-2", synced, 2)
}

func TestMergeRelayReport_BoundsBatches(t *testing.T) {
	n := newNetwork(t, always)
	planes := connectMany(n.c, 4*batchLimit)
	n.flush()
	n.publish(2)
	for i, d := range planes {
		n.clock.advance(time.Duration(1-i%2) * time.Second) // batches of two
		d.synced(2)
	}
	n.flush()
	for _, r := range []*Registry{n.server, n.follower} {
		for _, ro := range r.find("g").reported {
			if len(ro.batches) != batchLimit {
				t.Errorf("%s keeps %d batches, want %d", r.cfg.Server, len(ro.batches), batchLimit)
			}
		}
		for _, d := range planes {
			wantState(t, r, d.s.Node, synced, 2)
		}
	}
}

func TestMergeRelayReport_IgnoresBatchesThatDoNotApply(t *testing.T) {
	state := &musterv1.DataPlane{Epoch: 1, Revision: 2, Types: []*musterv1.TypeStatus{{TypeUrl: wire.ClusterType, AckedRevision: 2}}}
	ofDeletedGroup := proto.CloneOf(state)
	ofDeletedGroup.GroupCreatedAt = stamp(time.Unix(1, 0))
	first := &musterv1.DataPlaneSet{Group: "g", Roster: 1, Words: []uint64{1}}
	for name, tc := range map[string]struct {
		batch                  *musterv1.Cohort
		otherRelay, notAllowed bool
		applies                bool
	}{
		"valid":          {batch: &musterv1.Cohort{Members: first, State: state}, applies: true},
		"another relay":  {batch: &musterv1.Cohort{Members: first, State: state}, otherRelay: true},
		"not allowed":    {batch: &musterv1.Cohort{Members: first, State: state}, notAllowed: true},
		"deleted group":  {batch: &musterv1.Cohort{Members: first, State: ofDeletedGroup}},
		"no state":       {batch: &musterv1.Cohort{Members: first}},
		"no members":     {batch: &musterv1.Cohort{State: state}},
		"too many words": {batch: &musterv1.Cohort{Members: &musterv1.DataPlaneSet{Group: "g", Roster: 1, Words: append(make([]uint64, rosterSize/64), 1)}, State: state}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, always)
			n.server.Created("g", time.Unix(2, 0))
			connectMany(n.c, 1)
			n.flush()
			n.publish(2)
			stream := n.links[3].stream
			if tc.otherRelay {
				stream = n.links[2].stream
			}
			report := &musterv1.RelayReport{Cohorts: &musterv1.Cohorts{Cohorts: []*musterv1.Cohort{tc.batch}}}
			n.server.MergeRelayReport(stream, report, func(string, string) bool { return !tc.notAllowed })
			if tc.applies {
				wantState(t, n.server, "dp-0", synced, 2)
			} else {
				wantState(t, n.server, "dp-0", stale, 1)
			}
		})
	}
}
