package fleet

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// site is a network whose relays change servers, whose processes restart, and whose data planes leave
// half-open streams behind.
type site struct {
	*network
	rand    *rand.Rand
	batches func() bool
	version Version
	streams uint64
	planes  [24]*dp
	stale   []*dp // half-open streams
}

func newSite(t *testing.T, seed uint64) *site {
	t.Helper()
	s := &site{rand: rand.New(rand.NewPCG(seed, 3)), version: rev(1)}
	s.batches = func() bool { return seed%2 == 0 || s.rand.IntN(3) > 0 } // else like an agent's report
	s.network = newNetwork(t, s.batches)
	s.links = append(s.links, &uplink{from: s.follower, to: s.server, peer: true, batches: s.batches()})
	return s
}

// restart replaces a registry by an empty one.
func (s *site) restart(r **Registry) {
	old := *r
	*r = New(old.cfg)
	(*r).Published("g", s.version)
	for _, l := range s.links {
		if l.from == old {
			l.cut()
			l.from = *r
		} else if l.to == old {
			l.to, l.stream, l.since = *r, 0, 0
		}
	}
	for i, d := range s.planes {
		if d != nil && d.r == old {
			s.planes[i] = nil
		}
	}
}

func (s *site) connect(i int) {
	at := s.nodes()[s.rand.IntN(6)]
	if d := s.planes[i]; d != nil {
		s.stale = append(s.stale, d)
	}
	s.streams++
	s.planes[i] = connect(at, s.streams, fmt.Sprint("dp-", i), func(st *xds.Stream) {
		st.UserAgent, st.Stageable = []string{"envoy/1.40.0", "muster-gateway/0.1.0"}[i%2], i%3 == 0
	}).subscribe(wire.ClusterType, wire.ListenerType)
}

func (s *site) event(d *dp, event int) {
	switch event {
	case 0, 1:
		d.r.Synced(d.s, s.version)
	case 2:
		d.r.Sent(d.s, xds.Sent{TypeURL: wire.ClusterType, To: s.version})
	case 3:
		d.r.Acked(d.s, xds.Acked{TypeURL: wire.ClusterType, Version: s.version})
	case 4:
		d.nack(wire.ClusterType, "pay", "bad timeout")
	case 5:
		d.r.Acked(d.s, xds.Acked{TypeURL: wire.ClusterType, Version: s.version, Cleared: []string{"pay"}})
	}
}

func (s *site) step() {
	i, link := s.rand.IntN(len(s.planes)), s.links[s.rand.IntN(len(s.links))]
	s.clock.advance(time.Duration(1+s.rand.IntN(200)) * time.Millisecond)
	switch x := s.rand.IntN(100); {
	case x < 6:
		s.version.Revision++
		if x == 0 { // a restore
			s.version = Version{Epoch: s.version.Epoch + 1, Revision: 1 + s.rand.Uint64N(s.version.Revision)}
		}
		for _, r := range s.nodes() {
			r.Published("g", s.version)
		}
	case x < 35:
		link.send()
	case x < 37:
		link.cut()
		link.batches = s.batches()
		if !link.peer && link.to != s.mid {
			link.to = s.nodes()[4+s.rand.IntN(2)]
		}
	case x < 38:
		s.restart([]**Registry{&s.a, &s.c, &s.mid, &s.server, &s.follower}[s.rand.IntN(5)])
	case x < 60:
		event, share := s.rand.IntN(4), s.rand.Float64()
		for _, d := range s.planes {
			if d != nil && s.rand.Float64() < share {
				s.clock.advance(time.Millisecond)
				s.event(d, event)
			}
		}
	case x < 66 && len(s.stale) > 0:
		// A stream counts as synced, without an acknowledgement, if a revision has nothing for it.
		s.event(s.stale[s.rand.IntN(len(s.stale))], 1+s.rand.IntN(2))
	case s.planes[i] == nil || x < 72:
		s.connect(i)
	case x < 76:
		for _, d := range append(slices.Clone(s.stale), s.planes[i]) {
			if d.s.Node == s.planes[i].s.Node {
				d.disconnect()
			}
		}
		s.planes[i] = nil
	default:
		s.event(s.planes[i], s.rand.IntN(6))
	}
}

// essence returns what decides the status of a data plane in a list, a wait and a rollout.
func essence(m *musterv1.DataPlane) *musterv1.DataPlane {
	return &musterv1.DataPlane{
		State: m.GetState(), Epoch: m.GetEpoch(), Revision: m.GetRevision(), Stageable: m.GetStageable(), ConnectedAt: m.GetConnectedAt(),
		Refusals: m.GetRefusals(),
	}
}

func TestReport_ServersShowWhatTheNewestConnectionAcknowledged(t *testing.T) {
	testmode.SkipIfShort(t)
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := newSite(t, seed)
			for step := range 1000 {
				s.step()
				if step%20 != 0 {
					continue
				}
				for range 4 {
					s.flush()
				}
				for _, d := range s.planes {
					if d == nil {
						continue
					}
					g := d.r.find("g")
					want := g.planes[d.s.Node].message(g, s.clock.now(), ListOptions{})
					for _, r := range []*Registry{s.server, s.follower} {
						if got := essence(one(t, r, d.s.Node)); !proto.Equal(got, essence(want)) {
							t.Fatalf("step %d: %s shows %s as\n%v\nwant\n%v", step, r.cfg.Server, d.s.Node, got, essence(want))
						}
					}
				}
			}
		})
	}
}

func TestReport_BatchKeepsTheSecondOfAnAcknowledgement(t *testing.T) {
	n := newNetwork(t, always)
	planes := connectMany(n.a, 2)
	n.publish(2)
	acked := n.clock.now()
	planes[0].synced(2)
	n.flush()
	n.clock.advance(time.Minute)
	planes[0].subscribe(wire.ClusterType)
	planes[1].synced(2)
	n.flush()
	if got := one(t, n.server, "dp-0").GetAckedAt().AsTime(); !got.Equal(acked) {
		t.Errorf("acknowledged at %s, want %s", got, acked)
	}
}
