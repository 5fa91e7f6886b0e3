package rollout_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestEvidence_AnUnmeasuredChangeNeedsConsent(t *testing.T) {
	const why = "stream_route/db cannot be measured: nothing counts its connections"
	for plan, want := range map[string]string{
		"25%:10s":                         "waits: waiting for approval: " + why,
		"25%:approve":                     "waits: waiting for approval: " + why,
		"25%:10s;errors=off":              "waits: waiting for approval: " + why,
		"25%:10s;deadline=20s":            "reverted: step 1 did not pass before the plan's deadline: " + why,
		"25%:10s;quiet=proceed":           "finished: step 1 passed although " + why,
		"25%:10s;webhook=https://ci.test": "finished: step 1 passed although " + why,
	} {
		for _, traffic := range []func(flows){nil, idle} {
			expect(t, plan, gateways(t, scenario{given: database, put: newDatabase, plan: plan, stable: traffic}, 4).run(time.Minute), want)
		}
	}
	s := gateways(t, scenario{given: database, put: newDatabase, plan: "25%:10s,50%:10s"}, 4)
	for range 2 {
		expect(t, "each step", s.run(time.Minute), "waits: waiting for approval: "+why)
		s.act(approve)
	}
	expect(t, "after both approvals", s.run(time.Minute), "finished: step 2 was approved although "+why)
}

func TestEvidence_AWebhookDoesNotStandInForRequestsThatCanBeCounted(t *testing.T) {
	c := scenario{given: database, put: newDatabase + "\n" + newBackend, plan: "25%:10s;webhook=https://ci.test", stable: idle}
	expect(t, "without requests", gateways(t, c, 4).run(time.Minute), "waits: too little traffic")
}

func TestEvidence_DecidesAndListsTheChanges(t *testing.T) {
	for name, c := range map[string]struct {
		scenario
		want string
	}{
		"labels":     {scenario{put: `routes: [{id: pay, uri: /pay, upstream_id: backend, labels: {team: b}}]`, stable: idle}, "finished"},
		"a method":   {scenario{put: shopForGET, stable: withOrders, candidate: on(unrouted, "cart")}, "waits: waiting for approval: route shop may have lost requests"},
		"TCP":        {scenario{given: database, put: newDatabase + "\n" + newBackend}, "waits: waiting for approval: stream_route/db"},
		"a logger":   {scenario{given: logger, put: newLogger, platform: reporting("http-logger", time.Second)}, "waits: waiting for approval: http-logger fails for 1 of 1 data planes in the cohort, and for 0 of 3"},
		"other site": {scenario{put: newBackend, site: func(all flows) { delete(all, "pay") }}, "waits: too little traffic: route pay had 0 requests in the cohort"},
	} {
		c.plan = "site=0:1m"
		s := simulate(t, stableState(t), c.scenario, 4, 1)
		expect(t, name, s.run(3*time.Minute), c.want)
		if len(s.progress.GetChanges()) == 0 {
			t.Errorf("%s: the progress has no changes", name)
		}
	}
}

func TestEvidence_AHoldLastsWhileRequestsStayAway(t *testing.T) {
	c := scenario{put: newCiphers, plan: "25%:10m", after: 9 * time.Minute, candidate: on(func(f *flow) { f.lost = 1 }, "partners")}
	expect(t, "three minutes after the step was due", gateways(t, c, 4).run(13*time.Minute), "waits: waiting for approval: route partners had 0 requests")
}

func TestEvidence_ADeletedRouteIsNamedAsSuch(t *testing.T) {
	c := scenario{deleted: []string{"route/pay"}, plan: "25%:1m", candidate: on(unrouted, "pay")}
	expect(t, "the status", gateways(t, c, 4).run(2*time.Minute), "waits: waiting for approval: the change deletes route pay")
}

func TestEvidence_ALaterStepMayTryARoute(t *testing.T) {
	c := scenario{put: newBackend, plan: "site=0:1m,site=1:1m", site: func(all flows) { delete(all, "pay") }}
	expect(t, "the rollout", gateways(t, c, 4).run(3*time.Minute), "finished")
}

func TestEvidence_ALoggerGetsTheTimeToFail(t *testing.T) {
	s := gateways(t, scenario{given: logger, put: newLogger, plan: "25%:10s"}, 4)
	expect(t, "before its first batch", s.run(70*time.Second), "waits: waiting for the first calls of http-logger")
	expect(t, "after it", s.run(20*time.Second), "finished")

	s = gateways(t, scenario{given: logger, put: newLogger, plan: "25%:10s"}, 4)
	for _, dp := range s.planes {
		dp.UserAgent = "envoy/1.40.0"
	}
	expect(t, "on Envoys without agents", s.run(2*time.Minute), "waits: waiting for approval: http-logger cannot be measured")
}

func TestDependencies(t *testing.T) {
	const holds = "waits: waiting for approval: redis fails"
	failing := func(when func(s *simulation, dp *simulatedPlane) bool) func(*simulation) {
		return func(s *simulation) {
			for _, dp := range s.planes {
				dp.FailingDependencies = nil
				if when(s, dp) {
					dp.FailingDependencies = []*musterv1.FailingDependency{{Kind: "redis", Address: "secret.test", Cause: "secret.test refuses"}}
				}
			}
		}
	}
	canary := func(_ *simulation, dp *simulatedPlane) bool { return !dp.since.IsZero() }
	for name, c := range map[string]struct {
		when    func(*simulation, *simulatedPlane) bool
		planes  int
		options string
		want    string
	}{
		"only in the cohort":  {canary, 4, "", holds},
		"without a rest":      {canary, 1, "", holds},
		"with quiet=proceed":  {canary, 4, ";quiet=proceed", holds},
		"with all gates off":  {canary, 4, ";errors=off,denied=off,latency=off", "finished"},
		"and in one of many":  {func(s *simulation, dp *simulatedPlane) bool { return canary(s, dp) || dp == s.planes[1] }, 40, "", holds},
		"everywhere":          {func(s *simulation, _ *simulatedPlane) bool { return s.elapsed() > 20*time.Second }, 4, "", "finished"},
		"at that site before": {func(_ *simulation, dp *simulatedPlane) bool { return dp.GetLabels()["site"] == "0" }, 4, "", "finished"},
		"until it recovers":   {func(s *simulation, dp *simulatedPlane) bool { return canary(s, dp) && s.elapsed() < 90*time.Second }, 4, "", "finished"},
	} {
		got := gateways(t, scenario{put: newBackend, plan: "site=0:1m" + c.options, platform: failing(c.when)}, c.planes).run(2 * time.Minute)
		expect(t, name, got, c.want)
		if strings.Contains(got, "secret.test") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestEvidence_TheProgressIsBounded(t *testing.T) {
	put := newDatabase + "\nroutes:\n"
	for i := range 1000 {
		put += fmt.Sprintf("- {id: new-%d, uri: /new/%[1]d, upstream_id: backend}\n", i)
	}
	s := gateways(t, scenario{given: database, put: put, plan: "25%:1s"}, 4)
	s.run(2 * time.Second)
	if p := s.progress; len(p.GetChanges()) != 100 || p.GetOmittedChanges() != 901 || p.GetChanges()[0].GetKey().GetId() != "db" {
		t.Errorf("%d changes and %d more, the first %v", len(p.GetChanges()), p.GetOmittedChanges(), p.GetChanges()[0])
	}
}
