package server

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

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
			"When the group's newest rollout began its step or ended, in Unix time.", []string{"group", "state"}, nil),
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
		r, at := g.Rollout(), g.Rollout().GetStepStartedAt()
		if r != nil {
			ch <- prometheus.MustNewConstMetric(c.step, prometheus.GaugeValue, float64(r.GetStep()+1), g.ID())
		}
		for revision := range g.Revisions() {
			if r != nil {
				break
			}
			r, at = revision.GetRollout().GetRollout(), revision.GetCommittedAt()
		}
		if r != nil {
			name := strings.ToLower(strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_"))
			ch <- prometheus.MustNewConstMetric(c.last, prometheus.GaugeValue, float64(at.GetSeconds()), g.ID(), name)
		}
	}
}
