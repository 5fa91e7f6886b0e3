package fleet

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// pair is the registries of two servers; b merges the reports of a.
type pair struct {
	t        *testing.T
	a, b     *Registry
	clock    *clock
	instance string
	since    uint64
}

func newPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{t: t, instance: "1"}
	p.a, p.clock = newRegistry(t, func(c *Config) { c.Server = "a" })
	p.b, _ = newRegistry(t, func(c *Config) { c.Server = "b"; c.Now = p.clock.now })
	for _, r := range []*Registry{p.a, p.b} {
		r.Published("g", rev(1))
	}
	return p
}

// report sends the changes of a to b, encoded, and returns their number.
func (p *pair) report() int {
	p.t.Helper()
	n := 0
	for {
		planes, until, more := p.a.Presence(p.since)
		n += len(planes)
		wire := make([]*musterv1.DataPlane, len(planes))
		for i, m := range planes {
			wire[i] = proto.CloneOf(m)
		}
		if !p.b.MergePeer("a", p.instance, wire) {
			p.t.Fatal("b left something out")
		}
		p.since = until
		if !more {
			return n
		}
	}
}

func TestPresence_EveryServerListsDataPlane(t *testing.T) {
	p := newPair(t)
	d := connect(p.a, 1, "dp").subscribe(wire.ClusterType)
	p.report()
	wantState(t, p.b, "dp", stale, 0)
	d.ack(wire.ClusterType, 1)
	p.report()
	got := wantState(t, p.b, "dp", synced, 1)
	if got.GetServer() != "a" || got.GetUserAgent() != "muster-gateway/0.1.0" || len(got.GetTypes()) != 1 || got.GetTypes()[0].GetAckedRevision() != 1 {
		t.Fatalf("data plane = %v", got)
	}
	if p.b.Live("g") != 1 || p.b.LiveHere("g") != 0 {
		t.Fatalf("Live = %d, LiveHere = %d", p.b.Live("g"), p.b.LiveHere("g"))
	}
	d.nack(wire.ClusterType, "service/pay", "no")
	p.report()
	if got := wantState(t, p.b, "dp", nacked, 1); got.GetRefusals()[0].GetObjects()[0].GetId() != "pay" {
		t.Fatalf("refusals = %v", got.GetRefusals())
	}
	d.disconnect()
	p.report()
	wantState(t, p.b, "dp", offline, 1)
}

func TestPresence_ReturnsOnlyChanges(t *testing.T) {
	p := newPair(t)
	var dps []*dp
	for i := range 50 {
		dps = append(dps, connect(p.a, uint64(i+1), strings.Repeat("x", i+1)))
	}
	if n := p.report(); n != 50 {
		t.Fatalf("reported %d, want 50", n)
	}
	if n := p.report(); n != 0 {
		t.Fatalf("reported %d, want nothing", n)
	}
	dps[7].subscribe(wire.ClusterType)
	dps[9].disconnect()
	if n := p.report(); n != 2 {
		t.Fatalf("reported %d, want 2", n)
	}
}

func TestPresence_SplitsLargeFleet(t *testing.T) {
	p := newPair(t)
	for i := range 8000 {
		connect(p.a, uint64(i+1), fmt.Sprintf("dp-%04d", i)).subscribe(wire.ClusterType, wire.ListenerType, wire.EndpointType, wire.VirtualHostType)
	}
	planes, _, more := p.a.Presence(0)
	if !more || len(planes) == 8000 {
		t.Fatalf("one answer has %d data planes", len(planes))
	}
	if n := p.report(); n != 8000 {
		t.Fatalf("reported %d, want 8000", n)
	}
	if n := p.b.Live("g"); n != 8000 {
		t.Fatalf("b knows %d", n)
	}
}

func TestPresence_DataPlaneMovedToOtherServer(t *testing.T) {
	p := newPair(t)
	d := connect(p.a, 1, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
	p.report()
	p.clock.advance(time.Second)
	connect(p.b, 1, "dp").subscribe(wire.ClusterType)
	if got := wantState(t, p.b, "dp", stale, 0); got.GetServer() != "b" {
		t.Fatalf("server = %s", got.GetServer())
	}
	d.disconnect()
	p.report()
	if got := wantState(t, p.b, "dp", stale, 0); got.GetServer() != "b" {
		t.Fatalf("server = %s", got.GetServer())
	}
	if n := len(p.b.List("g", ListOptions{})); n != 1 {
		t.Fatalf("%d data planes, want 1", n)
	}
}

func TestPeerLost_OfflineUntilBack(t *testing.T) {
	p := newPair(t)
	connect(p.a, 1, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
	p.report()
	p.b.PeerLost("a")
	wantState(t, p.b, "dp", offline, 1)
	p.since = 0
	p.report()
	wantState(t, p.b, "dp", synced, 1)
}

func TestMergePeer_RestartInvalidatesReports(t *testing.T) {
	p := newPair(t)
	connect(p.a, 1, "dp")
	p.report()
	p.a, _ = newRegistry(t, func(c *Config) { c.Server = "a" })
	p.instance, p.since = "2", 0
	p.report()
	if list := p.b.List("g", ListOptions{}); len(list) != 1 || list[0].GetState() != offline || p.b.Live("g") != 0 {
		t.Fatalf("data planes = %v", list)
	}
}

func TestMergePeer_UnknownGroupIsIncomplete(t *testing.T) {
	p := newPair(t)
	p.a.Published("h", rev(1))
	p.a.Connected(connect(p.a, 1, "dp").s)
	s := *connect(p.a, 2, "dp").s
	s.Group = "h"
	p.a.Connected(&s)
	planes, _, _ := p.a.Presence(0)
	if p.b.MergePeer("a", "1", planes) {
		t.Fatal("nothing was said to be left out")
	}
	if p.b.Live("g") != 1 || p.b.Live("h") != 0 {
		t.Fatal("the known group was left out, or the unknown was not")
	}
	p.b.Published("h", rev(1))
	if !p.b.MergePeer("a", "1", planes) || p.b.Live("h") != 1 {
		t.Fatal("the group is known now")
	}
}

// The creation time identifies a group, not the time of its data planes: clocks differ.
func TestMergePeer_SkipsDeletedGroupOfSameID(t *testing.T) {
	born := time.Date(2026, 11, 24, 11, 0, 0, 0, time.UTC)
	r, _ := newRegistry(t, func(c *Config) { c.Server = "b" })
	r.Created("g", born)
	r.Published("g", rev(1))
	for node, created := range map[string]time.Time{"old": born.Add(-time.Hour), "young": born} {
		behind := &clock{born.Add(-2 * time.Hour)}
		other, _ := newRegistry(t, func(cfg *Config) { cfg.Now = behind.now })
		other.Created("g", created)
		other.Published("g", rev(1))
		connect(other, 1, node)
		planes, _, _ := other.Presence(0)
		if complete := r.MergePeer(node, "1", planes); complete != (node == "young") {
			t.Errorf("%s: complete is %v", node, complete)
		}
		r.Import(&musterv1.RememberedFleet{DataPlanes: planes})
	}
	if list := r.List("g", ListOptions{}); len(list) != 1 || list[0].GetId() != "young" {
		t.Fatalf("data planes = %v", list)
	}
}

func TestCreated_AgainRemovesDataPlanes(t *testing.T) {
	p := newPair(t)
	born := time.Date(2026, 11, 24, 11, 0, 0, 0, time.UTC)
	p.a.Created("g", born)
	p.b.Created("g", born)
	connect(p.a, 1, "there")
	connect(p.b, 1, "here")
	connect(p.b, 2, "gone").disconnect()
	p.report()
	p.b.Created("g", born.Add(time.Hour))
	if list := p.b.List("g", ListOptions{}); len(list) != 1 || list[0].GetId() != "here" {
		t.Fatalf("data planes = %v", list)
	}
	// The other server reports its data planes again, with the new group.
	if p.b.MergePeer("a", p.instance, nil) {
		t.Fatal("nothing was said to be missing")
	}
	p.a.Created("g", born.Add(time.Hour))
	p.since = 0
	p.report()
	if n := p.b.Live("g"); n != 2 {
		t.Fatalf("%d data planes are live", n)
	}
}

// Replaced containers connect under new ids.
func TestMergePeer_BoundsOffline(t *testing.T) {
	p := &pair{t: t, instance: "1"}
	p.a, p.clock = newRegistry(t, func(c *Config) { c.Server, c.RememberOffline = "a", 80 })
	p.b, _ = newRegistry(t, func(c *Config) { c.Server, c.Now, c.RememberOffline = "b", p.clock.now, 80 })
	p.a.Published("g", rev(1))
	p.b.Published("g", rev(1))
	for i := range 2000 {
		d := connect(p.a, uint64(i+1), fmt.Sprintf("dp-%04d", i))
		p.report()
		p.clock.advance(time.Second)
		if i%100 != 0 {
			d.disconnect()
			p.report()
		}
	}
	g := p.b.find("g")
	if n := len(g.remote["a"]); n > 20+80+10 {
		t.Errorf("b remembers %d data planes of a; 20 are connected and 80 may be remembered", n)
	}
	if n := p.b.Live("g"); n != 20 {
		t.Errorf("%d are live, want 20", n)
	}
	p.b.PeerLost("a")
	if n := len(g.remote["a"]); n > 80 {
		t.Errorf("b remembers %d data planes of a lost server", n)
	}
}

func TestExportImport(t *testing.T) {
	before, c := newRegistry(t)
	before.Published("g", rev(3))
	connect(before, 1, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 3)
	connect(before, 2, "back").subscribe(wire.ClusterType).ack(wire.ClusterType, 2)
	data, err := proto.Marshal(before.Export())
	if err != nil {
		t.Fatal(err)
	}
	c.advance(time.Minute)
	after, _ := newRegistry(t, func(cfg *Config) { cfg.Now = c.now })
	after.Published("g", rev(3))
	connect(after, 1, "back").subscribe(wire.ClusterType).ack(wire.ClusterType, 3)
	kept := &musterv1.RememberedFleet{}
	if err := proto.Unmarshal(data, kept); err != nil {
		t.Fatal(err)
	}
	after.Import(kept)
	if p := wantState(t, after, "dp", offline, 3); !p.GetLastSeen().AsTime().Equal(c.at.Add(-time.Minute)) {
		t.Fatalf("last seen = %s", p.GetLastSeen().AsTime())
	}
	wantState(t, after, "back", synced, 3)
	connect(after, 2, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 3)
	wantState(t, after, "dp", synced, 3)
}

func TestWait_CountsEveryServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		here := connect(p.b, 1, "here").subscribe(wire.ClusterType)
		there := connect(p.a, 1, "there").subscribe(wire.ClusterType)
		p.report()
		w := startWait(t.Context(), p.b, all(1))
		if w.last().GetConnected() != 2 || !p.b.Waiting() {
			t.Fatalf("progress = %v", w.last())
		}
		here.ack(wire.ClusterType, 1)
		if w.finished() {
			t.Fatal("done without the other server's")
		}
		there.ack(wire.ClusterType, 1)
		p.report()
		if !w.finished() || w.err != nil || p.b.Waiting() {
			t.Fatalf("err = %v", w.err)
		}
	})
}

func TestCounts_MovedDataPlaneIsNotOffline(t *testing.T) {
	p := newPair(t)
	connect(p.b, 1, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 1).disconnect()
	if got := p.b.Counts()["g"]; got != (Counts{Offline: 1}) {
		t.Errorf("after it has left: %+v", got)
	}
	d := connect(p.a, 2, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
	p.report()
	if got := p.b.Counts()["g"]; got != (Counts{}) {
		t.Errorf("while it is connected elsewhere: %+v", got)
	}
	d.disconnect()
	p.report()
	if a, b := p.a.Counts()["g"], p.b.Counts()["g"]; a.Offline != 1 || b.Offline != 1 {
		t.Errorf("after it has left both: %+v and %+v", a, b)
	}
}

// An Envoy loses its server in the middle of the push of revision 2: it has the clusters of 2
// and the listeners of 1. It comes to server a, which is still at 1; b, at 2, waits.
func TestPresence_KeepsLowestAckedVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.b.Published("g", rev(2))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		d := connect(p.a, 1, "envoy").subscribe(wire.ListenerType)
		d.ack(wire.ListenerType, 1)
		p.a.Ahead(d.s, rev(2)) // as its request for clusters shows
		p.report()
		w := startWait(ctx, p.b, all(2))
		if w.finished() {
			t.Errorf("a wait for revision 2 is over: %v", w.last())
		}
		m := one(t, p.b, "envoy")
		if m.GetState() == synced {
			t.Errorf("it is %v", m)
		}
	})
}
