package rollout_test

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	ban       = `global_rules: {ip-restriction: {blacklist: [192.0.2.1]}}`
	longerBan = `global_rules: {ip-restriction: {blacklist: [192.0.2.1, 192.0.2.2]}}`
)

// trickle leaves a share of the usual requests of the route pay, all of which succeed, and no others.
func trickle(weight float64) func(flows) {
	return func(all flows) {
		clear(all)
		all["pay"] = &flow{route: "pay", weight: weight}
	}
}

func (s *simulation) ended() *musterv1.Rollout {
	for r := range s.group().EndedRollouts() {
		return r
	}
	return nil
}

func TestPassIdle_WaivesOnlyMissingTraffic(t *testing.T) {
	refusing := on(func(f *flow) { f.refused = 1 }, "pay")
	for name, c := range map[string]struct {
		scenario
		want      string
		idleSteps uint32
	}{
		"no requests":          {scenario{put: newHeader, plan: "25%:3s,50%:3s", stable: idle}, "finished: step 2 passed with too little traffic", 2},
		"a few good requests":  {scenario{put: newBackend, stable: trickle(0.01)}, "finished: step 1 passed with too little traffic", 1},
		"one idle site":        {scenario{put: newBackend, plan: "site=0:3s,site=1:1m", site: idle}, "finished: step 2 passed", 1},
		"enough requests":      {scenario{put: newBackend}, "finished: step 1 passed", 0},
		"a longer ban":         {scenario{given: ban, put: longerBan, stable: idle}, "finished", 1},
		"a shorter ban":        {scenario{given: longerBan, put: ban, stable: idle}, "waits: waiting for approval: global_rule/ip-restriction cannot be measured", 0},
		"an approval":          {scenario{put: newHeader, plan: "25%:approve", stable: idle}, "waits: waiting for approval", 0},
		"a stream route":       {scenario{given: database, put: newDatabase + "\n" + newHeader, stable: idle}, "waits: waiting for approval: stream_route/db", 0},
		"a hold without time":  {scenario{put: newBackend, plan: "25%:0s", candidate: on(failing(1), "shop")}, "reverted: gate errors", 0},
		"a few failures":       {scenario{put: newHeader, plan: "25%:3s;deadline=25s", stable: trickle(0.003), candidate: on(failing(1), "pay")}, "reverted", 0},
		"a few refusals":       {scenario{put: newHeader, plan: "25%:3s;deadline=25s", stable: trickle(0.005), candidate: refusing}, "reverted", 0},
		"requests that vanish": {scenario{put: newCiphers, candidate: idle}, "waits: the step's data planes no longer get requests", 0},
	} {
		c.plan, c.passIdle = cmp.Or(c.plan, "25%:3s"), true
		c.platform = func(s *simulation) {
			if s.elapsed() == 10*time.Second {
				s.newLeader()
			}
		}
		s := gateways(t, c.scenario, 4)
		if got := s.run(3 * time.Minute); !strings.HasPrefix(got, c.want) || s.ended().GetIdleSteps() != c.idleSteps {
			t.Errorf("%s: got %q after %d idle steps, want %q after %d", name, got, s.ended().GetIdleSteps(), c.want, c.idleSteps)
		}
	}
}

// A small tenant's baseline is too short for the gates, but its cohort is not idle if the change keeps its clients away.
func TestPassIdle_DoesNotTakeVanishedRequestsForAnIdleGroup(t *testing.T) {
	stable := stableState(t)
	for seed := range uint64(8) {
		c := scenario{put: newCiphers, plan: "25%:3s", passIdle: true, stable: trickle(0.03), candidate: idle}
		s := simulate(t, stable, c, []int{1, 4}[seed%2], seed)
		if got := s.run(2 * time.Minute); !strings.Contains(got, "no longer get requests") || !s.progress.GetLooksWorse() {
			t.Errorf("seed %d: %s", seed, got)
		}
	}
}

func TestPassIdle_AStepWithEnoughRequestsIsNotCountedAsIdle(t *testing.T) {
	stable, unclear := stableState(t), 0
	for seed := range uint64(12) {
		c := scenario{put: newBackend, plan: "25%:40s;quiet=proceed", passIdle: true, candidate: on(failing(0.035), "shop")}
		s := simulate(t, stable, c, 4, seed)
		if got := s.run(2 * time.Minute); strings.HasPrefix(got, "finished") && s.progress.GetLooksWorse() {
			unclear++
		}
		if n := s.ended().GetIdleSteps(); n != 0 {
			t.Errorf("seed %d: %d idle steps", seed, n)
		}
	}
	if unclear == 0 {
		t.Error("no step passed with a likely difference")
	}
}

// However few the requests are, a step must not pass once the leader has counted that they all failed.
func TestPassIdle_NeverPassesACohortWhoseRequestsAllFail(t *testing.T) {
	stable, tried := stableState(t), 0
	outcomes := []func(*flow){failing(1), func(f *flow) { f.denied = 1 }, func(f *flow) { f.refused = 1 }}
	for seed := range uint64(36) {
		c := scenario{
			put: []string{newHeader, newBackend, ban, newHeader}[seed%4], plan: "100%:3s", passIdle: true,
			stable: trickle(0.001 * float64(1+seed%7)), candidate: on(outcomes[seed%3], "pay"),
		}
		s := simulate(t, stable, c, 1, seed)
		outcome := s.run(time.Minute)
		requests := s.progress.GetGates()[0].GetCohortRequests()
		if requests > 0 {
			tried++
		}
		if requests > 0 && strings.HasPrefix(outcome, "finished") {
			t.Errorf("seed %d, after %d bad requests: %s", seed, requests, outcome)
		}
	}
	if tried < 18 {
		t.Errorf("only %d runs had a request", tried)
	}
}

func TestPassIdle_PassesNoUnmeasuredChange(t *testing.T) {
	for put, want := range map[string]string{newDatabase: "waits: waiting for approval: stream_route/db", newBackend: "finished"} {
		s := simulate(t, stableState(t), scenario{given: database, put: put, plan: "25%:3s", stable: idle, passIdle: true}, 4, 1)
		expect(t, put, s.run(2*time.Minute), want)
	}
}

func TestEvidence_ALongerBanIsJudgedByItsRefusals(t *testing.T) {
	c := scenario{given: ban, put: longerBan, plan: "25%:2m"}
	expect(t, "a harmless entry", gateways(t, c, 4).run(10*time.Minute), "finished: step 1 passed")
	c.candidate = onRoutes(func(f *flow) { f.denied += 0.06 })
	expect(t, "one that refuses 6%", gateways(t, c, 4).run(10*time.Minute), "waits: waiting for approval: gate")
}

func TestStatus_AdvisesNoApprovalWhileTheCohortLooksWorse(t *testing.T) {
	refusing := on(func(f *flow) { f.refused = 1 }, "pay")
	for name, c := range map[string]struct {
		scenario
		worse string // a part of the status; empty if the cohort looks fine
	}{
		"no requests":              {scenario{put: newBackend, stable: idle}, ""},
		"a few good requests":      {scenario{put: newBackend, stable: trickle(0.01)}, ""},
		"a manual step":            {scenario{put: newBackend, plan: "25%:approve"}, ""},
		"a few refusals":           {scenario{put: newBackend, stable: trickle(0.005), candidate: refusing}, "too little traffic: gate refused is undecided on route pay: 100.0%"},
		"some at a manual step":    {scenario{put: newBackend, plan: "25%:approve", stable: trickle(0.005), candidate: refusing}, "waiting for approval, and gate refused"},
		"some beside a TCP route":  {scenario{given: database, put: newDatabase + "\n" + newBackend, stable: trickle(0.005), candidate: refusing}, "its connections, and gate refused"},
		"redirects":                {scenario{put: newBackend, candidate: on(func(f *flow) { f.redirected = 1 }, "search")}, "gate refused found a difference"},
		"a ban that refuses a lot": {scenario{put: ban, candidate: on(func(f *flow) { f.denied = 0.5 }, "shop")}, "after a change of guards"},
		"requests that vanish":     {scenario{put: newCiphers, candidate: idle}, "no longer get requests"},
	} {
		c.plan = cmp.Or(c.plan, "25%:3s")
		s := gateways(t, c.scenario, 4)
		status, worse := s.run(40*time.Second), c.worse != ""
		if !s.progress.GetWaitsForApproval() || s.progress.GetLooksWorse() != worse || !strings.Contains(status, c.worse) ||
			strings.Count(status, steering.AbortHint) != min(1, len(c.worse)) || (worse && strings.Contains(status, "approve")) {
			t.Errorf("%s: %s; looks worse: %v", name, status, s.progress.GetLooksWorse())
		}
	}
}

func TestStatus_ANewLeaderKnowsThatAHeldCohortLookedWorse(t *testing.T) {
	s := gateways(t, scenario{put: ban, plan: "25%:1m", candidate: on(func(f *flow) { f.denied = 0.5 }, "shop")}, 4)
	s.run(time.Minute)
	s.newLeader()
	if status := s.skip(time.Second); !s.progress.GetLooksWorse() || !strings.HasSuffix(status, steering.AbortHint) {
		t.Error(status)
	}
}
