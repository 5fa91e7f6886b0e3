package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/rollout"
)

func TestChangedRoutes_FollowsReferences(t *testing.T) {
	apply := func(st *state.State, command string) *state.State {
		t.Helper()
		cmd := &musterv1.Command{}
		if err := prototext.Unmarshal([]byte(command), cmd); err != nil {
			t.Fatal(err)
		}
		st, result := st.Apply(cmd)
		if result.Err != nil {
			t.Fatal(result.Err)
		}
		return st
	}
	commit := func(fields string, objects ...string) string {
		return `commit {group: "g" ` + fields + ` changes {put {` + strings.Join(objects, `}} changes {put {`) + `}}}`
	}
	base := apply(apply(state.New(), `create_group {id: "g"}`), commit("",
		`upstream {id: "u"}`, `upstream {id: "db"}`, `plugin_config {id: "p"}`, `service {id: "s" name: "shop" upstream_id: "u"}`,
		`route {id: "1" name: "cart" service_id: "s"}`, `route {id: "2" upstream_id: "u"}`, `route {id: "3" plugin_config_id: "p"}`,
		`stream_route {id: "4" upstream_id: "db"}`))
	for staged, want := range map[string]string{
		`route {id: "3" name: "new"}`:            "[new] map[3:new]",
		`service {id: "s" name: "store"}`:        "[store/cart] map[shop/cart:store/cart]",
		`upstream {id: "u" name: "changed"}`:     "[2 shop/cart] map[]",
		`plugin_config {id: "p" desc: "change"}`: "[3] map[]",
		`upstream {id: "db" name: "changed"}`:    "[4] map[]",
		`global_rule {id: "all"}`:                "[] map[]",
	} {
		g, _ := apply(base, commit(`rollout {action: ROLLOUT_ACTION_START plan {steps {percent: 5}}}`, staged)).Group("g")
		if got := fmt.Sprint(changedRoutes(g)); got != want || g.Rollout() == nil {
			t.Errorf("%s: got %s, want %s", staged, got, want)
		}
	}
}

func TestRollouts_CompareARenamedRouteWithItself(t *testing.T) {
	plan, _ := rollout.Parse("5%:1m")
	running := &musterv1.Rollout{Id: 1, Plan: plan}
	w := &rolloutWatch{id: 1, renamed: map[string]string{"pay": "payments"}, judge: rollout.NewJudge(running, nil)}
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
		hook := &webhook{hosts: []string{gate.URL}}
		for i, approved := range []bool{false, true} {
			v := rollout.Verdict{Progress: &musterv1.RolloutProgress{}, Transition: &musterv1.RolloutTransition{Action: finish}}
			hook.decide(t.Context(), "g", &musterv1.Rollout{Approved: approved, Plan: &musterv1.RolloutPlan{Webhook: gate.URL}}, &v)
			if v.Transition.GetAction() != want[i] {
				t.Errorf("%d, approved %v: got %v (%s), want %v", code, approved, v.Transition.GetAction(), v.Progress.GetStatus(), want[i])
			}
		}
	}
}
