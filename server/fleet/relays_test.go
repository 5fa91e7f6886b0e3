package fleet

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func anything(string, string) bool { return true }

func TestRelayReported_BoundsMemory(t *testing.T) {
	r, _ := newRegistry(t, func(c *Config) { c.RememberOffline = 80 })
	r.Published("g", rev(1))
	number, _ := r.RelayJoined("relay-1", "test", "127.0.0.1:1")
	served := []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: 1}}
	// Each report has new relays and new offline data planes.
	for report := range 3 * servedLimit / relayLimit {
		told := &musterv1.RelayReport{Number: uint64(report + 1)}
		for i := range relayLimit {
			name := fmt.Sprintf("%d-%d", report, i)
			told.Relays = append(told.Relays, &musterv1.RelayState{Id: "relay-" + name, Relay: "relay-1", Connected: true, Groups: served})
			told.DataPlanes = append(told.DataPlanes, &musterv1.DataPlane{Id: "dp-" + name, Group: "g", State: offline})
		}
		r.RelayReported("relay-1", number, told, anything)
		g := r.find("g")
		if n := len(g.relayVersions); n == 0 || n > servedLimit {
			t.Fatalf("after %d reports it is known of %d relays what they serve, want at most %d", report+1, n, servedLimit)
		}
		if n := len(g.viaRelays["relay-1"]); n > 80+80/8 {
			t.Fatalf("after %d reports %d data planes that have left are remembered", report+1, n)
		}
	}
	if n := len(r.Relays("g")); n > relayLimit {
		t.Errorf("%d relays are listed", n)
	}
}

var timed = flag.Bool("timed", false, "enforce limits on elapsed time; needs an idle machine")

func TestRelayReported_CostIsIndependentOfFleet(t *testing.T) {
	if !*timed {
		t.Skip("run make timed")
	}
	r, _ := newRegistry(t)
	r.Published("g", rev(1))
	number, _ := r.RelayJoined("relay-1", "test", "127.0.0.1:1")
	report := func(n uint64, planes ...*musterv1.DataPlane) {
		r.RelayReported("relay-1", number, &musterv1.RelayReport{Number: n, DataPlanes: planes}, anything)
	}
	plane := func(i int) *musterv1.DataPlane {
		return &musterv1.DataPlane{Id: fmt.Sprintf("dp-%d", i), Group: "g", State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED}
	}
	const reports = 500
	cost := func(fleet int) time.Duration {
		for i := range fleet {
			report(1, plane(i))
		}
		fastest := time.Hour // the others may have waited for the CPU
		for range reports {
			began := time.Now()
			report(2, plane(0))
			fastest = min(fastest, time.Since(began))
		}
		return fastest
	}
	// Visiting 20,000 data planes takes a hundred times as long as a report.
	few, many := cost(10), cost(20_000)
	if many > 20*few {
		t.Errorf("a report costs %s below a relay of 10 data planes and %s below one of 20,000", few, many)
	}
}

// After a group was created again under its id, a relay may still report the deleted one.
func TestRelayReported_SkipsDeletedGroupOfSameID(t *testing.T) {
	r, _ := newRegistry(t)
	first, second := time.Unix(100, 0).UTC(), time.Unix(200, 0).UTC()
	r.Created("g", first)
	r.Published("g", rev(1))
	number, _ := r.RelayJoined("relay-1", "test", "127.0.0.1:1")
	report := func(id string, created *timestamppb.Timestamp) {
		r.RelayReported("relay-1", number, &musterv1.RelayReport{DataPlanes: []*musterv1.DataPlane{
			{Id: id, Group: "g", GroupCreatedAt: created, State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED},
		}}, anything)
	}
	seen := func() string {
		var ids []string
		for _, p := range r.List("g", ListOptions{}) {
			ids = append(ids, p.GetId())
		}
		slices.Sort(ids)
		return strings.Join(ids, " ")
	}
	report("a", timestamppb.New(first))
	report("old-relay", nil)
	if got := seen(); got != "a old-relay" {
		t.Errorf("before: %q", got)
	}
	r.Created("g", second)
	report("b", timestamppb.New(first))
	if got := seen(); got != "" {
		t.Errorf("of the group before: %q", got)
	}
	report("b", timestamppb.New(second))
	if got := seen(); got != "b" {
		t.Errorf("of this group: %q", got)
	}
}

func TestRelayJoined_UnreportedDataPlanesGoOffline(t *testing.T) {
	r, clock := newRegistry(t)
	r.Published("g", rev(1))
	report := func(number uint64, ids ...string) {
		told := &musterv1.RelayReport{}
		for _, id := range ids {
			told.DataPlanes = append(told.DataPlanes, &musterv1.DataPlane{
				Id: id, Group: "g", State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED, LastSeen: timestamppb.New(clock.at),
			})
		}
		r.RelayReported("relay-1", number, told, anything)
	}
	live := func() string {
		var ids []string
		for _, p := range r.List("g", ListOptions{}) {
			if p.GetState() != offline {
				ids = append(ids, p.GetId())
			}
		}
		return strings.Join(ids, " ")
	}
	first, _ := r.RelayJoined("relay-1", "test", "127.0.0.1:1")
	report(first, "a", "b")
	_, until, _ := r.Presence(0)

	// The relay and data plane b are killed, and the relay restarts.
	r.RelayLeft("relay-1", first)
	second, _ := r.RelayJoined("relay-1", "test", "127.0.0.1:2")
	report(second, "a")
	if got := live(); got != "a b" {
		t.Errorf("connected are %q: b may not have been told of yet", got)
	}
	clock.advance(relayLostAfter)
	if got := live(); got != "a" {
		t.Errorf("connected are %q", got)
	}
	if n := r.Counts()["g"]; n.Offline != 1 {
		t.Errorf("counted are %+v", n)
	}
	// The other servers get the report.
	planes, _, _ := r.Presence(until)
	if len(planes) != 2 || planes[1].GetId() != "b" || planes[1].GetState() != offline {
		t.Errorf("the others learn of %v", planes)
	}
}

// An agent, with a data plane's certificate, is a relay of one group.
func TestRelayReported_OnlyAllowedGroups(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("mine", rev(1))
	r.Published("others", rev(7))
	region, _ := r.RelayJoined("region", "test", "127.0.0.1:1")
	r.RelayReported("region", region, &musterv1.RelayReport{Number: 1, Relays: []*musterv1.RelayState{
		{Id: "region"}, {Id: "edge-1", Relay: "region", Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "others", Epoch: 1, Revision: 7}}},
	}}, anything)
	agent, _ := r.RelayJoined("gw-1", "test", "127.0.0.1:2")
	r.RelayReported("gw-1", agent, &musterv1.RelayReport{Number: 1, Relays: []*musterv1.RelayState{
		{Id: "gw-1", Groups: []*musterv1.RelayedVersion{{Group: "mine", Epoch: 1, Revision: 1}}},
		{Id: "forged", Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "others", Epoch: 9, Revision: 99}}},
		{Id: "edge-1", Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "others", Epoch: 1, Revision: 1}}},
	}}, func(group, _ string) bool { return group == "mine" })
	if all := r.Relays("others"); len(all) != 1 || all[0].GetId() != "edge-1" || !all[0].GetConnected() || all[0].GetServedRevision() != 7 {
		t.Errorf("of a group that the agent may not carry: %v", all)
	}
	if all := r.Relays("mine"); len(all) != 1 || all[0].GetId() != "gw-1" {
		t.Errorf("of its own: %v", all)
	}
}

// Two relays that were each other's fallback upstream still report each other.
func TestRelayReported_OwnReportWins(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("g", rev(5))
	at := func(revision uint64) []*musterv1.RelayedVersion {
		return []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: revision}}
	}
	first, _ := r.RelayJoined("one", "test", "127.0.0.1:1")
	two, _ := r.RelayJoined("two", "test", "127.0.0.1:2")
	r.RelayReported("two", two, &musterv1.RelayReport{Number: 1, Relays: []*musterv1.RelayState{
		{Id: "two", Connected: true, Groups: at(5)}, {Id: "two", Relay: "one", Groups: at(3)},
	}, DataPlanes: []*musterv1.DataPlane{{Id: "dp", Group: "g", Epoch: 1, Revision: 5, State: synced}}}, anything)
	r.RelayReported("one", first, &musterv1.RelayReport{Number: 1, Relays: []*musterv1.RelayState{
		{Id: "one", Connected: true, Groups: at(5)}, {Id: "two", Relay: "one", Connected: true, Groups: at(3)},
	}}, anything)
	r.MergePeerRelays("another server", []*musterv1.RelayState{{Id: "two", Groups: at(3)}})
	for _, x := range r.Relays("g") {
		if x.GetServedRevision() != 5 || x.GetLag() != nil {
			t.Errorf("%v", x)
		}
	}
	if hops := one(t, r, "dp").GetHops(); len(hops) != 1 || hops[0].GetRevision() != 5 {
		t.Errorf("the way to a data plane: %v", hops)
	}
}

func TestExportImport_BelowRelays(t *testing.T) {
	before, clock := newRegistry(t)
	before.Published("g", rev(3))
	number, _ := before.RelayJoined("r", "test", "127.0.0.1:1")
	before.RelayReported("r", number, &musterv1.RelayReport{DataPlanes: []*musterv1.DataPlane{
		{Id: "dp", Group: "g", Epoch: 1, Revision: 3, State: synced, LastSeen: timestamppb.New(clock.at)},
	}}, anything)
	after, _ := newRegistry(t)
	after.Published("g", rev(3))
	after.Import(before.Export())
	if p := one(t, after, "dp"); p.GetState() != offline || p.GetRevision() != 3 || p.GetRelay() != "r" {
		t.Errorf("%v", p)
	}
}

// An agent of group h reports a relay of group g, without groups.
func TestRelayReported_AgentHidesNoOtherRelay(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("g", rev(1))
	r.Published("h", rev(1))
	one := func(group string) []*musterv1.RelayedVersion {
		return []*musterv1.RelayedVersion{{Group: group, Epoch: 1, Revision: 1}}
	}
	top, _ := r.RelayJoined("top", "", "")
	r.RelayReported("top", top, &musterv1.RelayReport{Relays: []*musterv1.RelayState{
		{Id: "top", Connected: true, Groups: one("g")}, {Id: "site", Connected: true, Relay: "top", Groups: one("g")},
	}}, anything)
	if n := len(r.Relays("g")); n != 2 {
		t.Fatal(n)
	}
	agent, _ := r.RelayJoined("agent", "", "")
	r.RelayReported("agent", agent, &musterv1.RelayReport{Relays: []*musterv1.RelayState{
		{Id: "agent", Connected: true, Groups: one("h")}, {Id: "site", Connected: true, Relay: "agent"},
	}}, func(group, node string) bool { return group == "h" && (node == "" || node == "agent") })
	if n := len(r.Relays("g")); n != 2 {
		t.Errorf("relays of g: %v", r.Relays("g"))
	}
}

// The relay that it was connected to before still reports it.
func TestRelays_MovedToOtherServer(t *testing.T) {
	r, c := newRegistry(t)
	r.Published("g", rev(5))
	at := func(revision uint64) []*musterv1.RelayedVersion {
		return []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: revision}}
	}
	old, _ := r.RelayJoined("old", "", "")
	now, _ := r.RelayJoined("new", "", "")
	stale := stamp(c.at)
	c.advance(60e9)
	r.RelayReported("new", now, &musterv1.RelayReport{Relays: []*musterv1.RelayState{
		{Id: "new", Connected: true, Groups: at(5)}, {Id: "site", Connected: true, Relay: "new", Groups: at(5), LastSeen: stamp(c.at)},
	}}, anything)
	r.RelayReported("old", old, &musterv1.RelayReport{Relays: []*musterv1.RelayState{
		{Id: "old", Connected: true, Groups: at(5)}, {Id: "site", Connected: false, Relay: "old", Groups: at(3), LastSeen: stale},
	}}, anything)
	for _, x := range r.Relays("g") {
		if x.GetId() == "site" && (!x.GetConnected() || x.GetServedRevision() != 5) {
			t.Errorf("%v", x)
		}
	}
}

func TestRelays_CountDataPlanesBehindAgents(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("g", rev(1))
	served := []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: 1}}
	number, _ := r.RelayJoined("region", "test", "127.0.0.1:1")
	r.RelayReported("region", number, &musterv1.RelayReport{Number: 1, Relays: []*musterv1.RelayState{
		{Id: "region", Connected: true, Groups: served},
		{Id: "site", Relay: "region", Connected: true, Groups: served},
		{Id: "envoy", Relay: "site", Agent: true, Connected: true, Groups: served},
	}, DataPlanes: []*musterv1.DataPlane{
		{Id: "envoy", Group: "g", State: synced, Agent: true, Hops: []*musterv1.RelayHop{{Relay: "site"}, {Relay: "envoy"}}},
		{Id: "gateway", Group: "g", State: synced, Hops: []*musterv1.RelayHop{{Relay: "site"}}},
	}}, anything)
	got := map[string]uint32{}
	for _, x := range r.Relays("g") {
		got[x.GetId()] = x.GetDataPlanes()
	}
	if fmt.Sprint(got) != "map[envoy:1 region:0 site:2]" {
		t.Errorf("data planes by relay: %v", got)
	}
}
