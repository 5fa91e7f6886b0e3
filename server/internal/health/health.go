package health

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

const (
	notChecked = musterv1.Health_HEALTH_NOT_CHECKED
	unknown    = musterv1.Health_HEALTH_UNKNOWN
	healthy    = musterv1.Health_HEALTH_HEALTHY
	degraded   = musterv1.Health_HEALTH_DEGRADED
	down       = musterv1.Health_HEALTH_DOWN
)

// rank orders states from the best to the worst.
func rank(h musterv1.Health) int {
	return slices.Index([]musterv1.Health{healthy, notChecked, unknown, degraded, down}, h)
}

// Report is what a connected data plane says.
type Report struct {
	DataPlane string
	Stageable bool
	// Health is nil if the data plane does not report.
	Health *musterv1.UpstreamHealth
	// Has is the newest version that it has served for long enough to report on; zero if that is not known.
	Has wire.Version
	// Refused names the clusters that it refuses, or whose endpoints. An empty name stands for any.
	Refused []string
}

// Complete reports whether every node that the report does not list is up.
func (r Report) Complete() bool { return r.Health != nil && r.Health.GetOmitted() == 0 }

// GetsCandidate reports whether the data plane is in the cohort of the group's rollout.
func (r Report) GetsCandidate(g *state.Group) bool {
	_, member := slices.BinarySearch(g.Rollout().GetCohort(), r.DataPlane)
	return member && r.Stageable
}

// Side is a state that data planes get, and its compilation.
type Side struct {
	Group    *state.Group
	Compiled *compile.Compiled
}

// Sides holds the newest side of a group, and the stable one. They are the same without a rollout, and zero if the
// group is not served.
type Sides [2]Side

// Publisher is what serves groups.
type Publisher interface {
	Current(group string) (*state.Group, *compile.Compiled)
	CurrentStable(group string) (*state.Group, *compile.Compiled)
}

// Served returns the sides of a group. p may be nil.
func Served(p Publisher, group string) (sides Sides) {
	if p != nil {
		sides[0].Group, sides[0].Compiled = p.Current(group)
		sides[1].Group, sides[1].Compiled = p.CurrentStable(group)
	}
	if sides[0].Compiled == nil || sides[1].Compiled == nil {
		return Sides{}
	}
	return sides
}

// Group is the health of a group's upstreams at one moment.
type Group struct {
	sides   Sides
	reports []Report
	// troubles has the upstreams with nodes that are down, by cluster.
	troubles map[string]*trouble
	// unreachable has the worst health among the routes' copies whose connections fail, by the original's cluster.
	// The original may get no requests, and so no report.
	unreachable map[string]musterv1.Health
}

// trouble merges the reports on one cluster.
type trouble struct {
	compile.Upstream
	// literals has the configured nodes. It is empty if one is a DNS name or a secret, whose addresses only data
	// planes know.
	literals map[netip.AddrPort]bool
	down     map[netip.AddrPort]bool
	// unresolved has NAME:port of the nodes whose name has no address.
	unresolved map[string]bool
	// reporting counts the data planes that report a node, and dead those among them without a healthy one.
	reporting, dead uint32
	since           *timestamppb.Timestamp
	// unreachable is set if the connections to a node fail.
	unreachable bool
}

func (t *trouble) state() (health musterv1.Health, dataPlanes uint32) {
	if t.dead > 0 {
		return down, t.dead
	}
	return degraded, t.reporting
}

// Of merges reports, which it keeps. The cost depends on the reports, not on the size of the group.
func Of(sides Sides, reports []Report) *Group {
	g := &Group{sides: sides, reports: reports, troubles: map[string]*trouble{}, unreachable: map[string]musterv1.Health{}}
	if sides[0].Compiled == nil {
		return g
	}
	for _, r := range reports {
		for nodes := r.Health.GetDown(); len(nodes) > 0; { // those of a cluster are adjacent
			cluster := nodes[0].GetCluster()
			n := slices.IndexFunc(nodes, func(n *musterv1.DownNode) bool { return n.GetCluster() != cluster })
			if n < 0 {
				n = len(nodes)
			}
			t, seen := g.troubles[cluster]
			if !seen {
				t = g.newTrouble(cluster)
				g.troubles[cluster] = t
			}
			if t != nil {
				t.add(nodes[:n])
			}
			nodes = nodes[n:]
		}
	}
	maps.DeleteFunc(g.troubles, func(_ string, t *trouble) bool { return t == nil })
	for cluster, t := range g.troubles {
		if h, _ := t.state(); t.unreachable && cluster != t.Original && rank(h) > rank(g.unreachable[t.Original]) {
			g.unreachable[t.Original] = h
		}
	}
	return g
}

// newTrouble returns nil for a cluster whose failure affects no request: one that was deleted, that only plugins call,
// or that has neither nodes nor routes. A raw cluster without nodes may choose its addresses for each request.
func (g *Group) newTrouble(cluster string) *trouble {
	for _, side := range g.sides {
		view := side.Group.View()
		u, found := side.Compiled.Upstream(view, cluster)
		if !found {
			continue
		}
		nodes := side.Compiled.Nodes(view, cluster)
		if len(nodes) == 0 && !side.Compiled.InUse(view, resource.KeyFromProto(u.Source), cluster) {
			continue
		}
		t := &trouble{Upstream: u, literals: map[netip.AddrPort]bool{}, down: map[netip.AddrPort]bool{}, unresolved: map[string]bool{}}
		for _, n := range nodes {
			address, err := netip.ParseAddrPort(n.GetAddress())
			t.literals[address] = true
			if err != nil {
				clear(t.literals)
				break
			}
		}
		return t
	}
	return nil
}

// add adds one data plane's nodes.
func (t *trouble) add(nodes []*musterv1.DownNode) {
	configured := 0
	for _, n := range nodes {
		address, notIP := netip.ParseAddrPort(n.GetAddress())
		if notIP != nil {
			t.unresolved[n.GetAddress()] = true
		}
		t.down[address] = true
		if t.literals[address] {
			configured++
		}
		t.unreachable = t.unreachable || n.GetReason() == musterv1.DownReason_DOWN_REASON_CONNECTIONS_FAIL
		if t.since == nil || n.GetSince().AsTime().Before(t.since.AsTime()) {
			t.since = n.GetSince()
		}
	}
	t.reporting++
	switch first := nodes[0]; {
	case first.HealthyNodes != nil:
		if first.GetHealthyNodes() == 0 {
			t.dead++
		}
	case first.GetAddress() == "", configured > 0 && configured == len(t.literals): // older releases do not count healthy nodes
		t.dead++
	}
}

// Unhealthy returns the upstreams that are down, then the degraded ones, each by name. A route's copy of an
// upstream is listed only if it is worse than that upstream.
func (g *Group) Unhealthy() []*musterv1.UnhealthyUpstream {
	var all []*musterv1.UnhealthyUpstream
	for cluster, t := range g.troubles {
		if original := g.troubles[t.Original]; original != nil && original != t && (original.dead > 0 || t.dead == 0) {
			continue
		}
		u := &musterv1.UnhealthyUpstream{Cluster: cluster, Source: t.Source, Title: t.Title, Since: t.since}
		u.Health, u.AffectedDataPlanes = t.state()
		all = append(all, u)
	}
	slices.SortFunc(all, func(a, b *musterv1.UnhealthyUpstream) int {
		return cmp.Or(
			cmp.Compare(rank(b.GetHealth()), rank(a.GetHealth())), cmp.Compare(display.SortKey(a.GetTitle()), display.SortKey(b.GetTitle())),
			cmp.Compare(a.GetCluster(), b.GetCluster()),
		)
	})
	return all
}

// untroubled returns the health of a cluster of the newest side that nobody reports.
func (g *Group) untroubled(cluster string, u compile.Upstream) musterv1.Health {
	newest, key := g.sides[0].Group, resource.KeyFromProto(u.Source)
	e, found := newest.View().Get(key)
	if !u.Checked || !found {
		return notChecked
	}
	stable, _ := g.sides[1].Group.View().Get(key)
	for _, r := range g.reports {
		has := r.Has.Epoch == newest.Epoch() && r.Has.Revision >= e.Revision && (e == stable || r.GetsCandidate(newest))
		if has && r.Complete() && !slices.Contains(r.Refused, cluster) && !slices.Contains(r.Refused, "") {
			return healthy
		}
	}
	return unknown
}

// Object returns the worst health among the upstreams of an object, and what defines the first of them. Both are
// zero if the object has none. A further upstream that is unhealthy counts only if a route sends requests to it.
func (g *Group) Object(key resource.Key) (worst musterv1.Health, source *musterv1.ResourceKey) {
	side := g.sides[0]
	if side.Compiled == nil {
		return worst, nil
	}
	for _, cluster := range side.Compiled.ClustersOf(side.Group.View(), key) {
		u, _ := side.Compiled.Upstream(side.Group.View(), cluster)
		var h musterv1.Health
		if t := g.troubles[cluster]; t != nil {
			h, _ = t.state()
			if source != nil && !side.Compiled.InUse(side.Group.View(), key, cluster) {
				continue
			}
		} else {
			h = g.untroubled(cluster, u)
		}
		if ofCopy := g.unreachable[cluster]; key.Kind != musterv1.Kind_KIND_ROUTE && rank(ofCopy) > rank(h) {
			h = ofCopy
		}
		source = cmp.Or(source, u.Source)
		if rank(h) > rank(worst) {
			worst = h
		}
	}
	return worst, source
}

// Describe sets the health of an upstream of the newest side and of its nodes. It returns a sentence for people if
// nodes are down.
func (g *Group) Describe(up *musterv1.TracedUpstream) string {
	side := g.sides[0]
	u, found := side.Compiled.Upstream(side.Group.View(), up.GetCluster())
	if !found {
		return ""
	}
	t, rest := g.troubles[up.GetCluster()], g.untroubled(up.GetCluster(), u)
	up.Health, up.Title = rest, u.Title
	for _, n := range up.GetNodes() {
		// Older data planes do not report a name that fails to resolve while the upstream has other addresses.
		if _, notIP := netip.ParseAddrPort(n.GetAddress()); notIP != nil && rest == healthy && len(up.GetNodes()) > 1 {
			n.Health = unknown
		} else {
			n.Health = rest
		}
	}
	if t == nil {
		return ""
	}
	up.Health, up.AffectedDataPlanes = t.state()
	for _, n := range up.GetNodes() {
		switch address, notIP := netip.ParseAddrPort(n.GetAddress()); {
		case notIP == nil && t.down[address], notIP != nil && (t.dead > 0 || t.unresolved[n.GetAddress()]):
			n.Health = down
		case notIP != nil:
			n.Health = unknown
		}
	}
	return "The upstream of " + Phrase(u.Title, up.GetHealth(), up.GetAffectedDataPlanes(), len(g.reports)) + "."
}

// Phrase says what is wrong with an upstream that is down or degraded, for so many of the connected data planes.
func Phrase(title string, h musterv1.Health, affected uint32, connected int) string {
	state := "has nodes that are down"
	if h == down {
		state = "has no healthy node"
	}
	return fmt.Sprintf("%s %s on %d of %d data planes", title, state, affected, connected)
}
