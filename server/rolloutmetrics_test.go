package server

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestRolloutMetrics_ALaterRolloutDoesNotHideARevert(t *testing.T) {
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(newRolloutCollector(func() *state.State { return st }))
	const (
		start  = musterv1.RolloutAction_ROLLOUT_ACTION_START
		revert = musterv1.RolloutAction_ROLLOUT_ACTION_REVERT
		abort  = musterv1.RolloutAction_ROLLOUT_ACTION_ABORT
	)
	for i, step := range []struct {
		action musterv1.RolloutAction
		want   map[string]float64
	}{
		{start, map[string]float64{"running": 1}},
		{revert, map[string]float64{"reverted": 2}},
		{start, map[string]float64{"reverted": 2, "running": 3}},
		{revert, map[string]float64{"reverted": 4}},
		{start, map[string]float64{"reverted": 4, "running": 5}},
		{abort, map[string]float64{"reverted": 4, "aborted": 6}},
	} {
		g, _ := st.Group("g")
		commit := &musterv1.CommitCommand{Group: "g", Rollout: &musterv1.RolloutTransition{Action: step.action, Id: g.Rollout().GetId()}}
		if step.action == start {
			commit.Rollout.Plan = &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 5, Approve: true}}}
			service := &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "shop"}}}
			commit.Changes = []*musterv1.Change{{Action: &musterv1.Change_Put{Put: service}}}
		}
		st, _ = st.Apply(&musterv1.Command{Time: &timestamppb.Timestamp{Seconds: int64(i + 1)}, Command: &musterv1.Command_Commit{Commit: commit}})
		families, err := registry.Gather()
		if err != nil || len(families) == 0 {
			t.Fatalf("step %d: %v, %v", i, families, err)
		}
		got := map[string]float64{}
		for _, m := range families[0].GetMetric() {
			got[m.GetLabel()[1].GetValue()] = m.GetGauge().GetValue()
		}
		if !maps.Equal(got, step.want) {
			t.Errorf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}
