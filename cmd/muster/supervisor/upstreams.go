package supervisor

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Envoy lists all clusters in its main thread. The pause between two lists is clustersPauseFactor times as
// long as the faster of the last two took, within these bounds. One stall thus does not delay the next list.
const (
	minClustersPause, maxClustersPause = 2 * time.Second, time.Minute
	clustersPauseFactor                = 50
	clustersTimeout                    = 30 * time.Second
)

// UpstreamHealth returns the nodes that Envoy considered down when it was last asked, or nil if it did not
// respond. It does not block. The caller must not modify the result.
func (s *Supervisor) UpstreamHealth() *musterv1.UpstreamHealth { return s.health.Load() }

// watchUpstreams keeps UpstreamHealth current, and reports Envoy's own calls, until stop is called.
func (s *Supervisor) watchUpstreams(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // Envoy serves while it drains
	var task sync.WaitGroup
	task.Go(func() {
		defer s.health.Store(nil)
		var last *musterv1.UpstreamHealth
		var calls outcomes
		var took time.Duration
		timer := time.NewTimer(minClustersPause)
		defer timer.Stop()
		for s.cfg.AdminSocket != "" {
			select {
			case <-ctx.Done():
				return
			case <-timer.C:
			}
			began := time.Now()
			if down, err := s.poll(ctx, &calls); err != nil {
				s.health.Store(nil)
			} else {
				last = node.NextHealth(last, down, began)
				s.health.Store(last)
			}
			before := took
			took = time.Since(began)
			timer.Reset(min(max(minClustersPause, clustersPauseFactor*min(before, took)), maxClustersPause))
		}
	})
	return func() { cancel(); task.Wait() }
}

// poll returns the nodes that are down. It reports the calls that Envoy made since before, which it updates.
func (s *Supervisor) poll(ctx context.Context, before *outcomes) ([]*musterv1.DownNode, error) {
	calls := outcomes{}
	down, err := s.admin.downNodes(ctx, calls)
	if err == nil && s.cfg.ReportDependency != nil && (len(calls) == 0 || s.admin.addKeyFetches(ctx, calls) == nil) {
		calls.reportSince(*before, s.cfg.ReportDependency)
		*before = calls
	}
	return down, err
}

func (a admin) downNodes(ctx context.Context, calls outcomes) ([]*musterv1.DownNode, error) {
	ctx, cancel := context.WithTimeout(ctx, clustersTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://envoy/clusters", nil)
	if err != nil {
		return nil, err
	}
	resp, err := a.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET /clusters: status %d", resp.StatusCode)
	}
	return parseClusters(resp.Body, calls)
}

// parseClusters reads the text form of /clusters, which unlike JSON can be read line by line. Each cluster has a
// line NAME::added_via_api::BOOL, and after it a line NAME::ADDRESS::health_flags::FLAGS for each node. Clusters
// of the bootstrap are no upstreams. It adds the calls that plugins had Envoy make to calls.
func parseClusters(r io.Reader, calls outcomes) ([]*musterv1.DownNode, error) {
	var down []*musterv1.DownNode
	var cluster string
	var first, healthy int // where the cluster's nodes begin in down, and how many have not failed
	end := func() {
		node.SetHealthy(down[first:], healthy)
		if cluster != "" && first == len(down) && healthy == 0 {
			down = append(down, &musterv1.DownNode{Cluster: cluster, Reason: node.NoAddress})
		}
		cluster, first, healthy = "", len(down), 0
	}
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		if name, dynamic, found := bytes.Cut(lines.Bytes(), []byte("::added_via_api::")); found {
			if end(); string(dynamic) == "true" {
				cluster = string(name)
			}
		}
		calls.addNode(cluster, lines.Bytes())
		host, flags, found := bytes.Cut(lines.Bytes(), []byte("::health_flags::"))
		if !found || cluster == "" {
			continue
		}
		n := &musterv1.DownNode{Cluster: cluster, Address: string(bytes.TrimPrefix(host, []byte(cluster+"::")))}
		switch {
		case bytes.Contains(flags, []byte("/failed_active_hc")):
			if n.Reason = node.Active; bytes.Contains(flags, []byte("/pending_active_hc")) {
				healthy++
			}
		case bytes.Contains(flags, []byte("/failed_outlier_check")):
			n.Reason = node.Passive
		default:
			healthy++
			continue
		}
		down = append(down, n)
	}
	end()
	return down, lines.Err()
}
