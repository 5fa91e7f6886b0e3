package fleet

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

func TestForget_UntilReconnect(t *testing.T) {
	p := newPair(t)
	d := connect(p.a, 1, "old").subscribe(wire.ClusterType)
	p.report()
	if known, connected := p.b.Forget("g", "old"); !known || !connected {
		t.Fatalf("a connected one: known %t, connected %t", known, connected)
	}
	d.disconnect()
	p.report()
	remembered := p.a.Export()
	if known, connected := p.b.Forget("g", "old"); !known || connected {
		t.Fatalf("one that is gone: known %t, connected %t", known, connected)
	}
	p.a.MergeForgotten(p.b.Forgotten())
	p.a.Import(remembered)
	p.report()
	for name, r := range map[string]*Registry{"its own server": p.a, "another": p.b} {
		if list := r.List("g", ListOptions{}); len(list) > 0 {
			t.Errorf("%s still lists %v", name, list)
		}
	}
	p.clock.advance(time.Minute)
	connect(p.a, 2, "old").subscribe(wire.ClusterType).disconnect()
	p.report()
	if list := p.b.List("g", ListOptions{}); len(list) != 1 {
		t.Errorf("it was back, and is not listed: %v", list)
	}
}

func TestRelays_RememberedAfterACrashUntilForgotten(t *testing.T) {
	g, h := &musterv1.RelayedVersion{Group: "g"}, &musterv1.RelayedVersion{Group: "h"}
	for name, c := range map[string]struct {
		agent  bool
		level  uint32
		groups []*musterv1.RelayedVersion
	}{
		"a relay's new group":  {false, 2, []*musterv1.RelayedVersion{h}},
		"a relay's new level":  {false, 3, []*musterv1.RelayedVersion{g}},
		"an agent's new group": {true, 2, nil},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			number, _ := p.a.RelayConnected(&musterv1.RelayState{Id: "r", Agent: c.agent})
			report := func(level uint32, groups ...*musterv1.RelayedVersion) {
				p.a.RelayReported("r", number, &musterv1.RelayReport{Relays: []*musterv1.RelayState{{Id: "r", Level: level, Groups: groups}}}, anything)
			}
			report(c.level, c.groups...)
			changes, saved := p.a.Changes(), p.a.Export()
			if report(2, g); p.a.Changes() != changes { // a server saves only after a change
				saved = p.a.Export()
			}
			p.b.Import(saved)
			if relays := p.b.Relays("g"); len(relays) != 1 || relays[0].GetLevel() != 2 {
				t.Fatalf("after a crash: %v", relays)
			}
			if known, connected := p.b.Forget("g", "r"); !known || connected || len(p.b.Relays("g")) > 0 || len(p.b.Export().GetRelays()) > 0 {
				t.Errorf("known %t, connected %t; still saves %v", known, connected, p.b.Export().GetRelays())
			}
		})
	}
}

func TestForget_LastSeenByAClockThatIsAhead(t *testing.T) {
	all := func(r *Registry) { r.ForgetOffline("g", false) }
	for name, c := range map[string]struct {
		planes  int
		stopped bool
		forget  func(*Registry)
	}{
		"by id": {1, false, func(r *Registry) {
			for _, id := range []string{"dp-0", "agent", "relay"} {
				r.Forget("g", id)
			}
		}},
		"offline":                     {1, false, all},
		"more than can be remembered": {forgottenLimit + 1, false, all},
		"stopped":                     {0, true, func(r *Registry) { r.ForgetOffline("g", true) }},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			now := p.clock.now()
			p.b.cfg.Now = func() time.Time { return now }
			p.clock.advance(2 * time.Hour)
			for i := range c.planes {
				connect(p.a, uint64(i+1), fmt.Sprint("dp-", i)).subscribe(wire.ClusterType).disconnect()
			}
			p.report()
			for _, id := range []string{"agent", "relay"} {
				p.b.MergePeerRelays("server of "+id, []*musterv1.RelayState{{
					Id: id, Agent: id == "agent", Stopped: c.stopped, LastSeen: timestamppb.New(p.clock.now()), Groups: []*musterv1.RelayedVersion{{Group: "g"}},
				}})
			}
			if listed := p.b.listedIDs("g"); len(listed) != c.planes+2 {
				t.Fatalf("before: %v", listed)
			}
			c.forget(p.b)
			p.a.MergeForgotten(p.b.Forgotten())
			if here, there := p.b.listedIDs("g"), p.a.listedIDs("g"); len(here)+len(there) > 0 {
				t.Errorf("%d are still listed, and %d at their own server", len(here), len(there))
			}
			now = now.Add(time.Minute)
			p.b.MergePeerRelays("c", []*musterv1.RelayState{{
				Id: "later", Stopped: c.stopped, LastSeen: timestamppb.New(now), Groups: []*musterv1.RelayedVersion{{Group: "g"}},
			}})
			if c.planes < forgottenLimit && !p.b.listedIDs("g")["later"] {
				t.Error("a relay that went offline afterwards is not listed")
			}
			connect(p.b, 1, "dp-0").subscribe(wire.ClusterType).disconnect()
			if p.b.Forget("g", "dp-0"); p.b.listedIDs("g")["dp-0"] {
				t.Error("a data plane that was back cannot be removed again")
			}
		})
	}
}
