package rollout_test

import (
	"cmp"
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	pause   = musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE
	resume  = musterv1.RolloutAction_ROLLOUT_ACTION_RESUME
	approve = musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE
)

// gateways simulates a scenario with a seed that has gateways and no early incident.
func gateways(t *testing.T, c scenario, planes int) *simulation {
	t.Helper()
	s := simulate(t, stableState(t), c, planes, 1)
	for _, dp := range s.planes {
		dp.UserAgent, dp.Agent, s.envoys = "", false, false
	}
	return s
}

// skip lets time pass without requests, and returns the outcome of the next decision.
func (s *simulation) skip(d time.Duration) string {
	s.now = s.now.Add(d)
	if s.group().Rollout() != nil {
		s.decide()
	}
	return s.outcome()
}

func expect(t *testing.T, when, got, want string) {
	t.Helper()
	if !strings.HasPrefix(got, want) {
		t.Fatalf("%s: got %q, want %q", when, got, want)
	}
}

func idle(all flows) { clear(all) }

func TestSteps_OnlyATimedFirstStepCountsABaseline(t *testing.T) {
	s := gateways(t, scenario{put: newBackend, plan: "25%:1m"}, 4)
	expect(t, "at first", s.run(6*time.Second), "waits: counting requests on the stable side")
	s.run(2 * time.Second)
	if len(s.group().Rollout().GetCohort()) != 1 {
		t.Errorf("after 8 seconds: %s", s.outcome())
	}
	s = gateways(t, scenario{put: newBackend, plan: "25%:approve"}, 4)
	s.run(time.Minute)
	if s.group().Revision() != s.group().Rollout().GetId() || !s.progress.GetWaitsForApproval() {
		t.Errorf("an approval's step is at revision %d: %s", s.group().Revision(), s.outcome())
	}
}

func TestSteps_AreJudgedOnTheirOwnDataPlanes(t *testing.T) {
	for plan, want := range map[string]string{"site=1:10s,site=0:10s": "waits: too little traffic", "site=1:10s,site=2:10s": "finished"} {
		expect(t, plan, gateways(t, scenario{put: newBackend, plan: plan, site: idle}, 4).run(2*time.Minute), want)
	}
}

func TestSteps_WithoutARest(t *testing.T) {
	newLeader := func(s *simulation) {
		if s.elapsed() == 20*time.Second {
			s.newLeader()
		}
	}
	alwaysFailing := on(failing(0.5), "api")
	for name, c := range map[string]struct {
		scenario
		want string
	}{
		"errors":                          {scenario{plan: "5%:1m", candidate: on(failing(0.5), "api")}, "reverted: gate errors"},
		"errors without a baseline":       {scenario{plan: "5%:approve", candidate: on(failing(0.8), "api")}, "reverted: gate errors"},
		"a partial repair without one":    {scenario{plan: "5%:approve", stable: on(failing(0.2), "api")}, "waits: waiting for approval: gate errors"},
		"refusals without a baseline":     {scenario{plan: "5%:approve", candidate: on(func(f *flow) { f.refused = 1 }, "search")}, "waits: waiting for approval: gate refused"},
		"refusals after a failover":       {scenario{plan: "5%:1m", after: 20 * time.Second, platform: newLeader, candidate: on(func(f *flow) { f.refused = 1 }, "search")}, "reverted: gate refused"},
		"the old errors after a failover": {scenario{plan: "5%:1m", platform: newLeader, stable: alwaysFailing, candidate: on(failing(-0.1), "api")}, "finished"},
	} {
		c.put = newBackend
		expect(t, name, gateways(t, c.scenario, 1).run(2*time.Minute), c.want)
	}
}

func TestDeadline_CountsNeitherPausesNorApprovals(t *testing.T) {
	s := gateways(t, scenario{put: newBackend, plan: "site=1:approve,site=2:1h,site=3:1h", stable: idle}, 4)
	s.run(time.Minute)
	expect(t, "after a week", s.skip(7*24*time.Hour), "waits: waiting for approval")
	s.act(approve)
	s.run(time.Minute)
	expect(t, "20 hours late", s.skip(21*time.Hour), "waits: too little traffic")
	s.act(pause)
	expect(t, "paused for a week", s.skip(7*24*time.Hour), "waits: paused")
	s.act(resume)
	s.newLeader()
	s.run(time.Minute)
	expect(t, "23 hours late", s.skip(4*time.Hour), "waits: too little traffic")
	expect(t, "25 hours late", s.skip(2*time.Hour), "reverted: step 2 did not pass before the plan's deadline: too little traffic")

	for plan, want := range map[string]string{"25%:1s;deadline=2s": "reverted: step 1 did not pass", "25%:1s;deadline=off": "waits"} {
		s = gateways(t, scenario{put: newBackend, plan: plan, stable: idle}, 4)
		expect(t, plan+" after the baseline", s.run(10*time.Second), "waits")
		expect(t, plan, s.skip(400*24*time.Hour), want)
	}
}

func TestSteps_ABrokenRouteMayRedirectOrGo(t *testing.T) {
	for name, c := range map[string]scenario{
		"redirect": {put: edited("pay", "/pay"), candidate: on(func(f *flow) { *f = flow{route: "pay", weight: f.weight, redirected: 1} }, "pay")},
		"deletion": {deleted: []string{"route/pay"}, candidate: on(unrouted, "pay")},
	} {
		c.plan, c.stable = "25%:1m", on(failing(1), "pay")
		expect(t, name, gateways(t, c, 4).run(5*time.Minute), "finished")
	}
}

func TestSteps_RedirectsHoldAndHideNothing(t *testing.T) {
	const holds = "waits: waiting for approval: gate refused"
	search, login := edited("search", "/search"), `routes: [{id: pay, uri: /pay, upstream_id: backend, plugins: {key-auth: {}}}]`
	redirecting := func(route string, errors, denied, refused float64) func(flows) {
		return on(func(f *flow) {
			f.errors, f.denied, f.refused, f.redirected = f.errors+errors, f.denied+denied, f.refused+refused, 0.5
		}, route)
	}
	for name, c := range map[string]struct {
		scenario
		want string
	}{
		"alone":                          {scenario{put: search, candidate: redirecting("search", 0, 0, 0)}, holds},
		"with errors":                    {scenario{put: search, candidate: redirecting("search", 0.25, 0, 0)}, "reverted: gate errors"},
		"with denials":                   {scenario{put: search, candidate: redirecting("search", 0, 0.25, 0)}, "reverted: gate denied"},
		"with refusals":                  {scenario{put: search, candidate: redirecting("search", 0, 0, 0.25)}, "reverted: gate refused"},
		"with some of both":              {scenario{put: search, plan: "25%:5m;denied=20%", candidate: redirecting("search", 0, 0.15, 0.15)}, holds},
		"to a new guard's login":         {scenario{put: login, candidate: redirecting("pay", 0, 0, 0)}, holds},
		"that end with a guard's change": {scenario{put: login, stable: redirecting("pay", 0, 0, 0), candidate: on(func(f *flow) { f.redirected = 0 }, "pay")}, holds},
	} {
		c.plan = cmp.Or(c.plan, "25%:2m")
		s := simulate(t, stableState(t), c.scenario, 4, 1)
		expect(t, "redirects "+name, s.run(7*time.Minute), c.want)
	}
}

func TestSteps_WithoutABaselineASiteMayDiffer(t *testing.T) {
	s := gateways(t, scenario{put: edited("shop", "/shop/*"), plan: "site=0:approve", site: crawled}, 4)
	expect(t, "with a crawler", s.run(2*time.Minute), "waits: waiting for approval")
}

func TestDeadline_AllowsForTheHoldOfANewLeader(t *testing.T) {
	s := gateways(t, scenario{put: newBackend, plan: "25%:3m;deadline=1m"}, 4)
	s.run(150 * time.Second)
	s.newLeader()
	expect(t, "the rollout", s.run(5*time.Minute), "finished")
}

func TestDeadline_DoesNotRemoveAGuard(t *testing.T) {
	for name, c := range map[string]scenario{
		"a client CA":   {put: `ssls: [{id: partners, snis: [partners.test], cert: c, key: k, client: {ca: x}}]`, candidate: on(func(f *flow) { f.lost = 1 }, "partners")},
		"a quiet route": {put: `routes: [{id: pay, uri: /pay, upstream_id: backend, plugins: {key-auth: {}}}]`, stable: idle},
	} {
		c.plan = "25%:30s;deadline=1m"
		expect(t, name, gateways(t, c, 4).run(5*time.Minute), "waits: waiting for approval: it changes a guard")
	}
}

func TestDeadline_DoesNotReopenARoute(t *testing.T) {
	s := gateways(t, scenario{
		put: `routes: [{id: shop, uri: /shop/*, upstream_id: backend, plugins: {key-auth: {}}}]`, plan: "25%:1m",
		candidate: on(func(f *flow) { f.denied = 0.5 }, "shop", "cart"),
	}, 4)
	expect(t, "soon", s.run(30*time.Second), "waits: waiting for approval: gate")
	s.newLeader()
	expect(t, "after a week and a failover", s.skip(7*24*time.Hour), "waits: waiting for approval: gate")
	s.act(approve)
	expect(t, "after the approval", s.run(time.Minute), "finished: step 1 was approved")
}

func TestCensus_OneEnvoyWithoutAnAgentMayHaveBeenScaledIn(t *testing.T) {
	for ends, want := range map[int]string{1: "finished", 2: "reverted"} {
		s := gateways(t, scenario{put: newBackend, plan: "25%:2m"}, 4)
		for _, dp := range s.planes {
			dp.UserAgent = "envoy/1.40.0"
		}
		for range ends {
			s.run(time.Minute)
			s.canariesFor(0)[0].leave(crashed)
		}
		expect(t, "the rollout", s.run(5*time.Minute), want)
	}
}

func TestCensus_ANewLeaderToleratesAForgottenCanary(t *testing.T) {
	s := gateways(t, scenario{put: newBackend, plan: "25%:2m"}, 4)
	s.run(time.Minute)
	s.canariesFor(0)[0].leave(stopped)
	s.run(10 * time.Second)
	s.planes = s.connected()
	s.newLeader()
	expect(t, "the rollout", s.run(5*time.Minute), "finished")
}
