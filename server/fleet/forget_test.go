package fleet

import (
	"testing"
	"time"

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
