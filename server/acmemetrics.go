package server

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// acmeCollector counts the claimed names from the replicated state, so every server exports them.
type acmeCollector struct {
	s     *Server
	names *prometheus.Desc
}

func newAcmeCollector(s *Server) *acmeCollector {
	return &acmeCollector{s, prometheus.NewDesc("muster_acme_names", "The names of the group's ssls with acme, by issuer and state.", []string{"group", "issuer", "state"}, nil)}
}

// Describe implements prometheus.Collector.
func (c *acmeCollector) Describe(ch chan<- *prometheus.Desc) { ch <- c.names }

// Collect implements prometheus.Collector. An issuer that a group uses has a series for each state.
func (c *acmeCollector) Collect(ch chan<- prometheus.Metric) {
	for g := range c.s.store.State().Groups() {
		counts := map[string]map[musterv1.AcmeState]float64{}
		for _, n := range c.s.acme.Status(g) {
			if counts[n.GetIssuer()] == nil {
				counts[n.GetIssuer()] = map[musterv1.AcmeState]float64{}
			}
			counts[n.GetIssuer()][n.GetState()]++
		}
		for issuer, byState := range counts {
			for state := musterv1.AcmeState_ACME_STATE_PENDING; state <= musterv1.AcmeState_ACME_STATE_EXPIRED; state++ {
				name := strings.ToLower(strings.TrimPrefix(state.String(), "ACME_STATE_"))
				ch <- prometheus.MustNewConstMetric(c.names, prometheus.GaugeValue, byState[state], g.ID(), issuer, name)
			}
		}
	}
}
