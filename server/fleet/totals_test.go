package fleet

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// exchangeAll gives each registry everything that the others report.
func exchangeAll(servers ...*Registry) {
	for _, from := range servers {
		for _, to := range servers {
			if from != to {
				planes, _, _ := from.Presence(0)
				for i, m := range planes {
					planes[i] = proto.CloneOf(m)
				}
				to.MergePeer(from.cfg.Server, "1", planes)
			}
		}
	}
}

func TestCounts_OneServerCountsThoseOfALostOne(t *testing.T) {
	p := newPair(t)
	a, b := p.a, p.b
	c, _ := newRegistry(t, func(c *Config) { c.Server = "c"; c.Now = p.clock.now })
	c.Published("g", rev(1))
	want := func(when string, synced, lost int, servers ...*Registry) {
		t.Helper()
		exchangeAll(servers...)
		var sum Counts
		for _, r := range servers {
			sum.Synced, sum.Offline = sum.Synced+r.Counts()["g"].Synced, sum.Offline+r.Counts()["g"].Offline
			if got := r.Totals()["g"]; got[StatusSynced] != synced || got[StatusLost] != lost {
				t.Errorf("%s, the totals of %s are %v, want %d synced and %d lost", when, r.cfg.Server, got, synced, lost)
			}
		}
		if sum != (Counts{Synced: synced, Offline: lost}) {
			t.Errorf("%s, the shares add up to %+v, want %d synced and %d lost", when, sum, synced, lost)
		}
	}
	first := connect(c, 1, "first").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
	second := connect(c, 2, "second").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
	want("at first", 2, 0, a, b, c)

	a.PeerLost("c")
	b.PeerLost("c")
	want("without their server", 0, 2, a, b)

	p.clock.advance(time.Second)
	first.disconnect()
	second.disconnect()
	connect(b, 3, "first").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
	want("after one has moved", 1, 1, a, b)
	want("after the server has returned", 1, 1, a, b, c)

	b.PeerLost("a")
	b.PeerLost("c")
	want("with one server left", 1, 1, b)
}

func TestRelayStatuses(t *testing.T) {
	p := newPair(t)
	want := func(when, want string) {
		t.Helper()
		p.b.MergePeerRelays("a", p.a.RelayStates())
		for _, r := range []*Registry{p.a, p.b} {
			var got []string
			for _, s := range r.RelayStatuses() {
				got = append(got, fmt.Sprintf("%s:%s:%t", s.ID, s.Status, s.DiskFailing))
			}
			slices.Sort(got)
			wantText(t, when+", at "+r.cfg.Server, strings.Join(got, " "), want)
		}
	}
	report := func(number uint64, self *musterv1.RelayState) {
		self.Groups = []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: 1}, {Group: "h", Epoch: 1, Revision: 1}}
		p.a.RelayReported(self.GetId(), number, &musterv1.RelayReport{Relays: []*musterv1.RelayState{self}}, anything)
	}
	connectAgent(p.a, p.clock, "g", "gw")
	north, _ := p.a.RelayJoined("north", "", "")
	south, _ := p.a.RelayJoined("south", "", "")
	report(north, &musterv1.RelayState{Id: "north"})
	report(south, &musterv1.RelayState{Id: "south", FailingDependencies: []*musterv1.FailingDependency{{Kind: "disk", Since: stamp(p.clock.at), Cause: "full"}}})
	want("at first", "north:connected:false south:connected:true")

	p.a.Published("g", rev(2))
	p.b.Published("g", rev(2))
	want("just after a change", "north:connected:false south:connected:true")
	p.clock.advance(behindAfter)
	want("long after it", "north:behind:false south:behind:true")

	report(south, &musterv1.RelayState{Id: "south", Stopped: true})
	p.a.RelayLeft("north", north)
	p.a.RelayLeft("south", south)
	want("after they have left", "north:offline:false south:stopped:false")

	p.a.Dropped("g")
	p.b.Dropped("g")
	want("without their groups", "")
}
