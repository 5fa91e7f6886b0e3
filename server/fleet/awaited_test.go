package fleet

import (
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// passes reports whether `apply --wait` for a revision would end at once.
func passes(r *Registry, revision uint64) bool {
	r.expireRelays(r.cfg.Now())
	resp, _, _ := r.find("g").progress(WaitSpec{Version: rev(revision), Percent: 100}, nil, r.cfg.Now())
	return resp.GetDone()
}

func TestWait_AwaitsDataPlanesAfterARestart(t *testing.T) {
	restarted := func(p *pair, saved *musterv1.RememberedFleet) *Registry {
		p.clock.advance(time.Hour)
		r := New(Config{Server: "a", Now: p.clock.now})
		r.Published("g", rev(1))
		r.Import(saved)
		return r
	}
	// below reports p.a's data planes to p.b, as a relay.
	below := func(p *pair, stopped bool) {
		stream, _ := p.b.RelayJoined("north", "", "")
		planes, _, _ := p.a.Presence(0)
		self := &musterv1.RelayState{Id: "north", Stopped: stopped, Groups: []*musterv1.RelayedVersion{{Group: "g"}}}
		p.b.RelayReported("north", stream, &musterv1.RelayReport{DataPlanes: planes, Relays: []*musterv1.RelayState{self}}, anything)
		p.b.RelayLeft("north", stream)
	}
	// agent reports to p.b as the agent of the data plane, and leaves if it has planes.
	agent := func(p *pair, planes []*musterv1.DataPlane, stopped bool) {
		stream, _ := p.b.RelayConnected(&musterv1.RelayState{Id: "dp", Agent: true})
		self := &musterv1.RelayState{Id: "dp", Stopped: stopped, Groups: []*musterv1.RelayedVersion{{Group: "g"}}}
		p.b.MergeRelayReport(stream, &musterv1.RelayReport{DataPlanes: planes, Relays: []*musterv1.RelayState{self}}, anything)
		if planes != nil {
			p.b.RelayLeft("dp", stream)
		}
	}
	agentIsBack := func(stopped bool, away, since time.Duration) func(*pair, *dp) *Registry {
		return func(p *pair, _ *dp) *Registry {
			planes, _, _ := p.a.Presence(0)
			agent(p, planes, stopped)
			p.clock.advance(away)
			p.b.expireRelays(p.clock.now())
			agent(p, nil, false)
			p.clock.advance(since)
			return p.b
		}
	}
	for name, c := range map[string]struct {
		happen  func(p *pair, d *dp) *Registry
		awaited bool
	}{
		"a crash": {func(p *pair, _ *dp) *Registry { return restarted(p, p.a.Export()) }, true},
		"a stop": {func(p *pair, d *dp) *Registry {
			p.a.Stopping()
			d.disconnect()
			return restarted(p, p.a.Export())
		}, true},
		"two restarts": {func(p *pair, _ *dp) *Registry { return restarted(p, restarted(p, p.a.Export()).Export()) }, true},
		"a restart without its own server": {func(p *pair, _ *dp) *Registry {
			p.report()
			return restarted(p, p.b.Export())
		}, true},
		"another server stops": {func(p *pair, d *dp) *Registry {
			p.a.Stopping()
			d.disconnect()
			p.report()
			return p.b
		}, true},
		"another server is back, and reports nothing yet": {func(p *pair, _ *dp) *Registry {
			p.report()
			p.b.MergePeer("a", "2", nil)
			return p.b
		}, true},
		"another server is lost": {func(p *pair, _ *dp) *Registry {
			p.report()
			p.clock.advance(10 * time.Second)
			p.b.PeerLost("a")
			return p.b
		}, true},
		"another server is back after an hour": {func(p *pair, _ *dp) *Registry {
			saved := p.a.Export()
			p.clock.advance(time.Second)
			p.report()
			p.b.PeerLost("a")
			p.a, p.instance, p.since = restarted(p, saved), "2", 0
			p.report()
			return p.b
		}, true},
		"its relay stops": {func(p *pair, d *dp) *Registry {
			d.disconnect()
			below(p, true)
			return p.b
		}, true},
		"its relay is back at once": {func(p *pair, _ *dp) *Registry {
			below(p, false)
			p.b.RelayJoined("north", "", "")
			p.clock.advance(relayLostAfter + time.Second)
			return p.b
		}, true},
		"its relay is back after an hour": {func(p *pair, _ *dp) *Registry {
			below(p, false)
			p.clock.advance(time.Hour)
			p.b.RelayJoined("north", "", "")
			return p.b
		}, true},
		"its relay stays away": {func(p *pair, _ *dp) *Registry {
			below(p, false)
			p.clock.advance(relayLostAfter)
			return p.b
		}, false},
		"its relay is back after days": {func(p *pair, _ *dp) *Registry {
			below(p, false)
			p.clock.advance(2 * longestAbsence)
			p.b.RelayJoined("north", "", "")
			return p.b
		}, false},
		"its agent is back at once":           {agentIsBack(false, 0, relayLostAfter+time.Second), true},
		"its agent is back after a crash":     {agentIsBack(false, time.Hour, 0), true},
		"its agent is back after a stop":      {agentIsBack(true, time.Hour, 0), true},
		"its agent has been back for a while": {agentIsBack(true, time.Hour, relayLostAfter+time.Second), true},
		"its agent is back after days":        {agentIsBack(true, 2*longestAbsence, 0), false},
		"a start after days": {func(p *pair, _ *dp) *Registry {
			saved := p.a.Export()
			p.clock.advance(longestAbsence)
			return restarted(p, saved)
		}, false},
		"it was lost before": {func(p *pair, d *dp) *Registry {
			d.disconnect()
			p.a.Stopping()
			return restarted(p, p.a.Export())
		}, false},
		"it stopped with the server": {func(p *pair, d *dp) *Registry {
			p.a.Stopping()
			p.a.Stopped(d.s)
			d.disconnect()
			return restarted(p, p.a.Export())
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			for _, returns := range []bool{false, true} {
				p := newPair(t)
				r := c.happen(p, connect(p.a, 1, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 1).synced(1))
				r.Published("g", rev(2))
				if passes(r, 2) == c.awaited || !passes(r, 1) {
					t.Fatalf("a wait for the next revision passes: %t; for its own: %t", passes(r, 2), passes(r, 1))
				}
				wantState(t, r, "dp", offline, 1)
				if returns {
					p.clock.advance(time.Second)
					connect(r, 2, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 2).synced(2)
				} else {
					p.clock.advance(reconnectWithin)
				}
				if !passes(r, 2) {
					t.Errorf("it is still awaited; it has returned: %t", returns)
				}
			}
		})
	}
}
