package server

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// surveyPause is the time between two surveys of the cluster for the metrics.
const surveyPause = 3 * time.Second

var (
	peerReachable = prometheus.NewDesc("muster_store_peer_reachable",
		"1 if this server can connect to a member, which includes itself.", []string{"peer"}, nil)
	failureTolerance = storeDesc("failure_tolerance", "How many more voters can fail without stopping writes; absent while no leader with a quorum responds.")
)

// linkCollector exports the last survey of the cluster. A scrape cannot make its own, which may take seconds.
type linkCollector struct {
	last atomic.Pointer[musterv1.ListPeersResponse]
}

// watchLinks surveys the cluster until ctx ends.
func (s *Server) watchLinks(ctx context.Context) error {
	for {
		resp, _ := s.admin.ListPeers(ctx, &musterv1.ListPeersRequest{}) // after a failure nothing is known
		if ctx.Err() == nil {
			s.links.last.Store(resp)
		}
		if !sleep.For(ctx, surveyPause) {
			return nil
		}
	}
}

// Describe implements prometheus.Collector.
func (c *linkCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- peerReachable
	ch <- failureTolerance
}

// Collect implements prometheus.Collector.
func (c *linkCollector) Collect(ch chan<- prometheus.Metric) {
	last := c.last.Load()
	var unreached []string
	if self := slices.IndexFunc(last.GetPeers(), (*musterv1.Peer).GetSelf); self >= 0 {
		unreached = last.GetPeers()[self].GetLinks().GetUnreached() // also those that respond only on an open connection
	}
	for _, p := range last.GetPeers() {
		reachable := p.GetReachable() && !slices.Contains(unreached, p.GetId())
		ch <- prometheus.MustNewConstMetric(peerReachable, prometheus.GaugeValue, boolValue(reachable), p.GetId())
	}
	if q := last.GetQuorum(); q.GetLeaderId() != "" {
		ch <- prometheus.MustNewConstMetric(failureTolerance, prometheus.GaugeValue, float64(q.GetTolerance()))
	}
}
