package server

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/server/internal/doctor"
	"github.com/musterhq/muster/server/internal/health"
)

// maxUpstreamSeries bounds the series of a group. Upstreams that are down take precedence over degraded ones.
const maxUpstreamSeries = 100

// upstreamFacts returns what doctor checks of a group's upstreams.
func (s *Server) upstreamFacts(group string) doctor.Upstreams {
	sides, reports := health.Served(s.pub, group), s.fleet.HealthReports(group)
	facts := doctor.Upstreams{Group: group, Reports: reports, Unhealthy: health.Of(sides, reports).Unhealthy()}
	if compiled := sides[0].Compiled; compiled != nil {
		facts.Checked, facts.Unchecked = compiled.CountUpstreams()
	}
	return facts
}

// upstreamCollector exports the unhealthy upstreams of all groups, as the data planes of all servers report them.
type upstreamCollector struct {
	s    *Server
	desc *prometheus.Desc
}

func newUpstreamCollector(s *Server) *upstreamCollector {
	return &upstreamCollector{s, prometheus.NewDesc("muster_upstream_unhealthy_data_planes",
		"Data planes for which an upstream has no healthy node (down) or, if there are none, some nodes down (degraded).", []string{"group", "upstream", "state"}, nil)}
}

// Describe implements prometheus.Collector.
func (c *upstreamCollector) Describe(ch chan<- *prometheus.Desc) { ch <- c.desc }

// Collect implements prometheus.Collector.
func (c *upstreamCollector) Collect(ch chan<- prometheus.Metric) {
	for g := range c.s.store.State().Groups() {
		exported := map[string]bool{} // objects may share a name
		for _, u := range health.Of(health.Served(c.s.pub, g.ID()), c.s.fleet.HealthReports(g.ID())).Unhealthy() {
			if exported[u.GetTitle()] || len(exported) == maxUpstreamSeries {
				continue
			}
			exported[u.GetTitle()] = true
			state := strings.ToLower(strings.TrimPrefix(u.GetHealth().String(), "HEALTH_"))
			ch <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(u.GetAffectedDataPlanes()), g.ID(), u.GetTitle(), state)
		}
	}
}
