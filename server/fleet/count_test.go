package fleet

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// plainProgress visits every data plane.
func plainProgress(g *group, spec WaitSpec, now time.Time) *musterv1.WaitResponse {
	resp := &musterv1.WaitResponse{Revision: spec.Version.Revision, MinDataPlanes: spec.Min}
	var live uint32
	count := func(n *uint32, is bool) {
		if is {
			*n++
		}
	}
	for _, p := range slices.SortedFunc(maps.Values(g.all()), refusingFirst) {
		counts := p.live() || (p.awaited(now) && p.acked.Less(spec.Version))
		reached := counts && p.reached(spec.Version, g)
		count(&live, p.live())
		count(&resp.Stopped, !counts && p.stopped)
		count(&resp.Offline, !counts && !p.stopped)
		count(&resp.Connected, counts)
		count(&resp.Acked, reached)
		count(&resp.AckedRefusing, reached && len(p.refusals) > 0)
		count(&resp.Refused, counts && !reached && p.refusesContentOf(spec.Version))
		if counts && !reached && len(resp.Missing) < missingLimit {
			resp.Missing = append(resp.Missing, p.message(g, now, ListOptions{}))
		}
	}
	resp.Done = live >= spec.Min && resp.Acked*100 >= resp.Connected*spec.Percent
	return resp
}

// isAmbiguous reports whether the plain count depends on the order of maps, because no report of some data plane is
// preferred to all others.
func isAmbiguous(g *group) bool {
	byID := map[string][]*plane{}
	for _, planes := range g.reportsBySource() {
		for id, p := range planes {
			byID[id] = append(byID[id], p)
		}
	}
	for id, best := range g.all() {
		if slices.ContainsFunc(byID[id], func(o *plane) bool {
			return o != best && !best.preferredTo(o) && (o.syncState() != best.syncState() || len(o.refusals)+len(best.refusals) > 0)
		}) {
			return true
		}
	}
	return false
}

func checkProgress(t *testing.T, r *Registry, spec WaitSpec, now time.Time) (compared bool) {
	t.Helper()
	g := r.find("g")
	got, sample, _ := g.progress(spec, nil, now) // first, because the plain count makes all data planes catch up
	reports := 0
	for _, planes := range g.reports {
		reports += len(planes)
	}
	for _, planes := range g.reportsBySource() {
		reports -= len(planes)
	}
	if reports += len(g.planes); reports != 0 {
		t.Fatalf("%s has %d reports too many", r.cfg.Server, reports)
	}
	if isAmbiguous(g) {
		return false
	}
	want := plainProgress(g, spec, now)
	for _, resp := range []*musterv1.WaitResponse{got, want} {
		for i, m := range resp.GetMissing() { // equal reports may have taken different paths
			resp.Missing[i] = &musterv1.DataPlane{Id: m.GetId(), State: m.GetState(), Epoch: m.GetEpoch(), Revision: m.GetRevision(), Refusals: m.GetRefusals()}
		}
	}
	if !proto.Equal(got, want) {
		t.Fatalf("%s counts\n%v\nwant\n%v", r.cfg.Server, got, want)
	}
	if (len(sample) > 0) != (len(want.GetMissing()) > 0) || slices.ContainsFunc(sample, func(id string) bool { return g.all()[id].reached(spec.Version, g) }) {
		t.Fatalf("%s has the sample %q for %v", r.cfg.Server, sample, want)
	}
	return true
}

func TestWait_CountsLikeAVisitOfEveryDataPlane(t *testing.T) {
	compared, steps := 0, 0
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := newSite(t, seed)
			for range 300 {
				s.step()
				r, d := s.nodes()[3+s.rand.IntN(3)], s.planes[s.rand.IntN(len(s.planes))]
				switch x := s.rand.IntN(40); {
				case x == 0:
					r.forget("g", everyOffline, time.Time{})
				case x == 1:
					s.clock.advance(relayLostAfter)
					r.expireRelays(s.clock.now())
				case x == 2 && d != nil:
					d.r.Ahead(d.s, Version{Epoch: s.version.Epoch, Revision: s.version.Revision + 1})
				case x == 3 && d != nil:
					d.r.Stopped(d.s)
				case x < 7: // an Envoy that has no listeners yet, or a gateway
					s.streams++
					connect(s.a, s.streams, fmt.Sprint("starting-", s.streams), func(st *xds.Stream) {
						st.UserAgent = []string{"envoy/1.40.0", "muster-gateway/0.1.0"}[s.streams%2]
					}).subscribe(wire.ClusterType)
				case x < 9:
					for _, p := range s.a.find("g").planes {
						s.a.Synced(p.info, s.version)
					}
				case x < 14:
					s.flush()
				}
				r.find("g").committedAt = func(string, Version) (time.Time, bool) { return time.Time{}, false }
				spec := WaitSpec{Version: s.version, Percent: 1 + s.rand.Uint32N(100), Min: s.rand.Uint32N(20)}
				spec.Version.Revision -= s.rand.Uint64N(2)
				steps++
				if checkProgress(t, r, spec, s.clock.now()) {
					compared++
				}
			}
		})
	}
	if compared < steps*3/4 {
		t.Errorf("only %d of %d states were compared", compared, steps)
	}
}

func TestWait_CountsBothDataPlanesOfANumberThatIsUsedTwice(t *testing.T) {
	n := newNetwork(t, always)
	connectMany(n.c, 2)
	report := n.c.Report(0, true)
	report.Cohorts.Numbers[1] = report.Cohorts.GetNumbers()[0]
	n.server.MergePeerReport("c", "instance", report.DataPlanes, report.Cohorts)
	if got, _, _ := n.server.find("g").progress(all(1), nil, n.clock.now()); got.GetConnected() != 2 {
		t.Errorf("got %v", got)
	}
}
