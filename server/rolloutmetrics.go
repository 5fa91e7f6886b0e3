package server

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// rolloutCollector exports the newest rollout of each group from the replicated state, so all servers agree.
type rolloutCollector struct {
	state      func() *state.State
	step, last *prometheus.Desc
}

func newRolloutCollector(st func() *state.State) *rolloutCollector {
	return &rolloutCollector{
		state: st,
		step:  prometheus.NewDesc("muster_rollout_step", "The step of the group's running rollout, from 1.", []string{"group"}, nil),
		last: prometheus.NewDesc("muster_rollout_changed_timestamp_seconds",
			"When the group's newest rollout began its step or ended, and when the last was reverted, in Unix time.", []string{"group", "state"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *rolloutCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.step
	ch <- c.last
}

// Collect implements prometheus.Collector.
func (c *rolloutCollector) Collect(ch chan<- prometheus.Metric) {
	for g := range c.state().Groups() {
		changed := func(to musterv1.RolloutState, at *timestamppb.Timestamp) {
			name := strings.ToLower(strings.TrimPrefix(to.String(), "ROLLOUT_STATE_"))
			ch <- prometheus.MustNewConstMetric(c.last, prometheus.GaugeValue, float64(at.GetSeconds()), g.ID(), name)
		}
		newest := g.Rollout()
		if newest != nil {
			ch <- prometheus.MustNewConstMetric(c.step, prometheus.GaugeValue, float64(newest.GetStep()+1), g.ID())
			changed(newest.GetState(), newest.GetStepStartedAt())
		}
		// A later rollout does not hide a revert: a pipeline may start one before the next scrape.
		for revision := range g.Revisions() {
			r := revision.GetRollout().GetRollout()
			if steering.Reverted(revision) {
				changed(musterv1.RolloutState_ROLLOUT_STATE_REVERTED, revision.GetCommittedAt())
				break
			}
			if r != nil && newest == nil {
				newest = r
				changed(r.GetState(), revision.GetCommittedAt())
			}
		}
	}
}
