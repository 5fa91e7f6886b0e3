package rollout

import (
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/impact"
)

// outcomes are numbers of requests.
type outcomes struct{ fast, slow, errors, denied, refused, redirected uint64 }

// sideOf returns the traffic of data planes whose requests all go to one route.
func sideOf(route string, o outcomes) side {
	s := side{}
	if n := o.fast + o.slow + o.errors + o.denied + o.refused + o.redirected; n > 0 {
		s.add(&musterv1.RouteTraffic{
			Requests: n, Classified: n, Errors: o.errors, Denied: o.denied, Refused: o.refused, Redirected: o.redirected,
			SuccessLatency: []uint64{o.fast, 0, 0, 0, 0, 0, 0, o.slow},
		}, route, allRoutes)
	}
	return s
}

func TestRules(t *testing.T) {
	all := measures()
	errors, denied, latency, refused, redirected := all[0], all[1], all[2], all[3], all[4]
	good, half := outcomes{fast: 1000}, outcomes{fast: 500, errors: 500}
	change := impact.Traffic{
		Changed: []string{"cart", "guarded", "shop"}, Added: []string{"new"},
		Takes: map[string][]string{"cart": {"shop"}}, Guarded: map[string]bool{"guarded": true},
	}
	tested := map[string]bool{}
	for _, c := range []struct {
		rule      string
		measure   measure
		route     string
		own, rest outcomes
		adjust    func(*comparison)
		want      result
	}{
		{"no requests", errors, "shop", outcomes{}, good, nil, passed},
		{"unrelated route without a baseline", errors, "other", half, good, func(c *comparison) { c.ownBefore = sideOf("shop", good) }, passed},
		{"no reference", errors, "new", outcomes{errors: 100}, outcomes{}, nil, failed},
		{"no reference", errors, "new", outcomes{fast: 800, errors: 200}, outcomes{}, nil, held},
		{"no reference", errors, "new", outcomes{fast: 800, errors: 200}, outcomes{}, func(c *comparison) { c.rest = sideOf("shop", good) }, failed},
		{"no reference", denied, "new", outcomes{denied: 100}, outcomes{}, nil, passed},
		{"no reference", denied, "shop", outcomes{denied: 100}, outcomes{}, nil, held},
		{"no reference", denied, "guarded", outcomes{denied: 100}, outcomes{}, nil, guarded},
		{"reference without the measure", latency, "shop", outcomes{slow: 1000}, outcomes{errors: 1000}, nil, passed},
		{"changed guard", denied, "guarded", good, outcomes{fast: 900, denied: 100}, nil, guarded},
		{"changed guard", denied, "guarded", outcomes{fast: 900, denied: 100}, good, nil, guarded},
		{"changed guard", denied, "guarded", good, good, nil, passed},
		{"errors among few requests", errors, "shop", outcomes{fast: 5, errors: 1}, good, nil, undecided},
		{"within the margin", errors, "shop", outcomes{fast: 985, errors: 15}, good, nil, passed},
		{"repair", refused, "shop", outcomes{fast: 700, refused: 300}, outcomes{errors: 1000}, nil, passed},
		{"redirects replace errors", redirected, "shop", outcomes{redirected: 1000}, outcomes{errors: 1000}, nil, passed},
		{"refusals replace refusals", refused, allRoutes, outcomes{refused: 1000}, outcomes{denied: 1000}, func(c *comparison) { c.scope.Guarded = nil }, passed},
		{"chance on a rare route", errors, "other", outcomes{fast: 26, errors: 4}, good, nil, passed},
		{"site without a baseline", errors, "other", half, good, func(c *comparison) { c.site = true }, held},
		{"slower", latency, "shop", outcomes{slow: 1000}, good, nil, failed},
		{"no loss of successes", errors, "shop", half, outcomes{fast: 500, denied: 500}, nil, held},
		{"possibly intended", redirected, "shop", outcomes{redirected: 1000}, good, nil, held},
		{"possibly intended", denied, "cart", outcomes{denied: 1000}, outcomes{}, func(c *comparison) { c.rest = sideOf("shop", good) }, held},
		{"lost successes", errors, "shop", half, good, nil, failed},
		{"lost successes", errors, "shop", outcomes{fast: 26, errors: 4}, good, nil, undecided},
	} {
		plan, _ := Parse("5%:1m")
		route := c.route
		if isSum(route) {
			route = "shop"
		}
		traffic := comparison{own: sideOf(route, c.own), rest: sideOf(route, c.rest), plan: plan, scope: newScope(change)}
		if c.adjust != nil {
			c.adjust(&traffic)
		}
		if got, rule := traffic.judge(c.measure, c.route); rule != c.rule || got.result != c.want {
			t.Errorf("%s of %s, %+v against %+v: got %d by %q, want %d by %q", c.measure.gate, c.route, c.own, c.rest, got.result, rule, c.want, c.rule)
		}
		tested[c.rule] = true
	}
	if i := slices.IndexFunc(rules, func(r rule) bool { return !tested[r.name] }); i >= 0 {
		t.Errorf("the rule %q has no test", rules[i].name)
	}
}
