package supervisor

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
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
	down, err := s.downNodes(ctx, calls)
	if err == nil && s.cfg.ReportDependency != nil && (len(calls) == 0 || s.addKeyFetches(ctx, calls, *before) == nil) {
		calls.reportSince(*before, s.cfg.ReportDependency)
		*before = calls
	}
	return down, err
}

// maxFilter bounds the regular expression that names clusters, in bytes. Envoy compiles it for each request.
const maxFilter = 16 << 10

// clustersPath returns the request that lists at least the clusters that can fail.
func (s *Supervisor) clustersPath() string {
	snap, _ := s.cfg.Served()
	if snap == nil {
		return "/clusters"
	}
	s.fallible.update(snap)
	names := slices.AppendSeq(slices.Collect(maps.Keys(s.fallible.clusters.found)), maps.Keys(s.fallible.empty.found))
	if len(names) == 0 {
		return "/memory" // lists none, but shows that Envoy responds
	}
	for i, name := range names {
		names[i] = regexp.QuoteMeta(name)
	}
	if filter := url.QueryEscape("^(?:" + strings.Join(names, "|") + ")$"); len(filter) <= maxFilter {
		return "/clusters?filter=" + filter
	}
	return "/clusters"
}

func (s *Supervisor) downNodes(ctx context.Context, calls outcomes) ([]*musterv1.DownNode, error) {
	ctx, cancel := context.WithTimeout(ctx, clustersTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://envoy"+s.clustersPath(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := s.admin.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET /clusters: status %d", resp.StatusCode)
	}
	return parseClusters(resp.Body, calls, s.fallible.clusters.found)
}

// parseClusters reads the text form of /clusters, which unlike JSON can be read line by line. Each cluster has a
// line NAME::added_via_api::BOOL, and after it a line NAME::ADDRESS::health_flags::FLAGS for each node. Clusters
// of the bootstrap are no upstreams. It adds the calls that plugins had Envoy make to calls. A node of names, which
// is by cluster, is down if Envoy lists no address for it.
func parseClusters(r io.Reader, calls outcomes, names map[string]*dnsNodes) ([]*musterv1.DownNode, error) {
	var down []*musterv1.DownNode
	var cluster string
	var first, healthy int             // where the cluster's nodes begin in down, and how many have not failed
	var unresolved map[string][]string // of the cluster, as in dnsNodes
	end := func() {
		if cluster != "" {
			down = node.Complete(down, first, cluster, healthy, slices.Concat(slices.Collect(maps.Values(unresolved))...))
		}
		cluster, first, healthy, unresolved = "", len(down), 0, nil
	}
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		if name, dynamic, found := bytes.Cut(lines.Bytes(), []byte("::added_via_api::")); found {
			if end(); string(dynamic) == "true" {
				cluster = string(name)
			}
			if nodes := names[cluster]; nodes != nil && nodes.settled {
				unresolved = maps.Clone(nodes.addresses)
			}
		}
		if _, name, found := bytes.Cut(lines.Bytes(), []byte("::hostname::")); found {
			delete(unresolved, string(name))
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
