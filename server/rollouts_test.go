package server

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/names"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/rollout"
)

func TestRollouts_CompareARenamedRouteWithItself(t *testing.T) {
	plan, _ := rollout.Parse("5%:1m")
	running := &musterv1.Rollout{Id: 1, Plan: plan}
	w := &rolloutWatch{id: 1, judge: rollout.NewJudge(running, impact.Traffic{Changed: []string{"payments"}, Renamed: map[string]string{"pay": "payments"}})}
	(&rollouts{watches: map[string]*rolloutWatch{"g": w}}).AddTraffic(&musterv1.RolloutTraffic{
		Group: "g", Id: 1,
		Cohort: []*musterv1.RouteTraffic{{Route: "shop", Requests: 950}, {Route: "payments", Requests: 50, Denied: 50}},
		Rest:   []*musterv1.RouteTraffic{{Route: "shop", Requests: 9500}, {Route: "pay", Requests: 500}},
	})
	if got := w.judge.Decide(running, 0, nil, time.Now()).Progress.GetStatus(); !strings.Contains(got, "gate denied failed on route payments") {
		t.Error(got)
	}
}

func TestWebhook_AnApprovalEndsTheWaitButDoesNotOverrideARejection(t *testing.T) {
	const finish, revert = musterv1.RolloutAction_ROLLOUT_ACTION_FINISH, musterv1.RolloutAction_ROLLOUT_ACTION_REVERT
	for code, want := range map[int][2]musterv1.RolloutAction{ // before and after an approval
		http.StatusOK:                 {finish, finish},
		http.StatusAccepted:           {0, finish},
		http.StatusTooManyRequests:    {0, finish},
		http.StatusServiceUnavailable: {0, finish},
		http.StatusConflict:           {revert, revert},
	} {
		gate := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }))
		t.Cleanup(gate.Close)
		hook := &webhook{hosts: []string{gate.URL}, names: new(names.Resolver)}
		for i, approved := range []bool{false, true} {
			v := rollout.Verdict{Progress: &musterv1.RolloutProgress{}, Transition: &musterv1.RolloutTransition{Action: finish}}
			hook.decide(t.Context(), "g", &musterv1.Rollout{Approved: approved, Plan: &musterv1.RolloutPlan{Webhook: gate.URL}}, &v)
			if v.Transition.GetAction() != want[i] {
				t.Errorf("%d, approved %v: got %v (%s), want %v", code, approved, v.Transition.GetAction(), v.Progress.GetStatus(), want[i])
			}
		}
	}
}
