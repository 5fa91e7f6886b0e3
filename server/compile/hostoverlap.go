package compile

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/overlap"
)

// maxHostSteps bounds the placements that one change's hostComparison visits, to some 150 ms.
const maxHostSteps = 100_000

// hostComparison finds the guarded routes that lose requests only because of another route's host: the most specific host comes before
// the longest path. A named host's own route for the same or a longer path is meant to win, and is not reported.
type hostComparison struct {
	tree   tree
	routes *routeReader
	// earlier and earlierRoutes are the same before the change.
	earlier       tree
	earlierRoutes *routeReader
	// written are the placements that the change is about.
	written []*placement

	steps int
	// guarded has the results of guardedBelow.
	guarded map[place][]*placement
}

func (c *hostComparison) compare(finder *overlap.Finder) {
	// The limit must cut off the same comparisons on every server.
	slices.SortFunc(c.written, func(a, b *placement) int { return cmp.Or(strings.Compare(a.tier, b.tier), byOrder(a, b)) })
	c.guarded = map[place][]*placement{}
	for _, p := range c.written {
		if c.steps > maxHostSteps {
			return
		}
		if p.tier == "*" || !p.exact {
			for _, wider := range widerTiers(p.tier) {
				for _, loser := range c.guardedBelow(place{wider, p.node()}) {
					c.steps++
					if p.mayShare(loser.pattern) {
						c.compareAt(p.tier, loser, finder)
					}
				}
			}
		}
		if !isExact(p.tier) && c.tree.exact.Len()+c.tree.wildcards.Len() > 0 && c.entry(p).Guarded() {
			for _, l := range c.narrowerTiers(p) {
				c.compareAt(l, p, finder)
			}
		}
	}
}

func (c *hostComparison) entry(p *placement) overlap.Entry {
	return c.routes.entries([]*placement{p})[0]
}

// earlierRoute returns the route of a placement as it was before the change, or nil.
func (c *hostComparison) earlierRoute(p *placement) *overlap.Route {
	if c.earlierRoutes.get(p.route) == nil {
		return nil
	}
	return c.earlierRoutes.entries([]*placement{p})[0].Route
}

// widerTiers lists the tiers that come after one for all its hosts.
func widerTiers(l tier) []tier {
	if l == "" {
		return nil
	}
	return slices.DeleteFunc(tiersOf(l), func(other tier) bool { return other == l })
}

// guardedBelow returns the guarded placements of an open tier at and below a node.
func (c *hostComparison) guardedBelow(at place) []*placement {
	found, known := c.guarded[at]
	if known {
		return found
	}
	c.tree.open.Root().WalkPrefix(openKey(at.tier, at.path), func(_ []byte, n *node) bool {
		for _, p := range n.places {
			c.steps++
			if c.entry(p).Guarded() {
				found = append(found, p)
			}
		}
		return c.steps > maxHostSteps
	})
	c.guarded[at] = found
	return found
}

// narrowerTiers lists the tiers that come before that of a placement, and have routes at or above its node.
func (c *hostComparison) narrowerTiers(p *placement) (tiers []tier) {
	add := func(_ []byte, n *node) bool {
		c.steps++
		if slices.Contains(widerTiers(n.host), p.tier) {
			tiers = append(tiers, n.host)
		}
		return c.steps > maxHostSteps
	}
	for _, path := range ancestors(p.node()) {
		prefix := pathKey(strings.TrimPrefix(p.tier, "*"), path)
		c.tree.byPath.Root().WalkPrefix(prefix, add)
		c.tree.wildcards.Root().WalkPrefix(prefix, add)
	}
	slices.Sort(tiers)
	return slices.Compact(tiers)
}

// compareAt compares a guarded placement with those of a narrower tier that get its requests.
func (c *hostComparison) compareAt(l tier, loser *placement, finder *overlap.Finder) {
	var reaching []*placement
	for _, path := range ancestors(loser.node()) {
		if n, found := c.tree.nodeAt(l, path); found && c.steps <= maxHostSteps {
			reaching, c.steps = append(reaching, n.places...), c.steps+len(n.places)
		}
	}
	slices.SortFunc(reaching, byOrder)
	own := string(appendPathOrder(nil, loser.pattern))
	for _, winner := range reaching {
		if !winner.mayShare(loser.pattern) {
			continue
		}
		// A route for * differs from one without hosts in nothing but its precedence, so the same path counts too.
		if order := strings.Compare(string(appendPathOrder(nil, winner.pattern)), own); order > 0 || (order == 0 && l == "*") {
			had := func() []overlap.Entry { return c.covering(l, winner) }
			finder.CompareHosts(l, c.entry(winner), c.entry(loser), had, func() *overlap.Route { return c.earlierRoute(loser) })
		}
		// The guarded route itself may have this host too.
		if (winner.route == loser.route && winner.pattern == loser.pattern) || (!winner.conditional && winner.covers(loser.pattern)) {
			return
		}
	}
}

// covering returns the entries that a tier had for all paths of a placement before the change.
func (c *hostComparison) covering(l tier, p *placement) []overlap.Entry {
	var found []*placement
	for _, path := range ancestors(p.node()) {
		if n, exists := c.earlier.nodeAt(l, path); exists {
			c.steps += len(n.places)
			found = append(found, n.places...)
		}
	}
	return c.earlierRoutes.entries(slices.DeleteFunc(found, func(was *placement) bool { return !was.covers(p.pattern) }))
}

// covers reports whether the pattern is known to match all paths of another.
func (p pattern) covers(other pattern) bool {
	return p == other || (!p.exact && p.parameters == "" && strings.HasPrefix(other.literal, p.literal))
}

// mayShare reports whether a path may match both patterns.
func (p pattern) mayShare(other pattern) bool {
	if !strings.HasPrefix(p.literal, other.literal) && !strings.HasPrefix(other.literal, p.literal) {
		return false
	}
	a, b := strings.Split(p.String(), "/"), strings.Split(other.String(), "/")
	for i := range min(len(a), len(b)) {
		x, xOpen := p.segment(a[i])
		y, yOpen := other.segment(b[i])
		parameter := p.isParameter(a[i]) || other.isParameter(b[i])
		if !parameter && x != y && (!xOpen || !strings.HasPrefix(y, x)) && (!yOpen || !strings.HasPrefix(x, y)) {
			return false
		}
		if xOpen || yOpen {
			return true
		}
	}
	return len(a) == len(b)
}

// segment returns the literal start of one of the pattern's segments, and whether the whole rest of a path may follow it.
func (p pattern) segment(text string) (start string, open bool) {
	if p.exact {
		return text, false
	}
	start, _, open = strings.Cut(text, "*")
	return start, open
}

func (p pattern) isParameter(segment string) bool {
	return p.parameters != "" && len(segment) > 1 && segment[0] == ':'
}
