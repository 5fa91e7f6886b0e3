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
	"github.com/musterhq/muster/wire"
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
			down, err := s.poll(ctx, &calls)
			before := took
			took = time.Since(began)
			if err != nil {
				s.health.Store(nil)
			} else {
				next := node.NextHealth(last, down, began)
				s.explainProbes(ctx, next, last)
				last = next
				s.health.Store(last)
			}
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

// allClusters is the request that lists all clusters.
const allClusters = "/clusters"

// clustersPath returns the request that lists at least the fallible clusters, and those with failing connections.
func (s *Supervisor) clustersPath() string {
	snap, _ := s.cfg.Served()
	if snap == nil {
		return allClusters
	}
	s.fallible.update(snap)
	names := slices.AppendSeq(slices.Collect(maps.Keys(s.fallible.clusters.found)), maps.Keys(s.fallible.empty.found))
	if names = append(names, s.connections.suspects()...); len(names) == 0 {
		return "/memory" // lists none, but shows that Envoy responds
	}
	for i, name := range names {
		names[i] = regexp.QuoteMeta(name)
	}
	if filter := url.QueryEscape("^(?:" + strings.Join(names, "|") + ")$"); len(filter) <= maxFilter {
		return "/clusters?filter=" + filter
	}
	return allClusters
}

func (s *Supervisor) downNodes(ctx context.Context, calls outcomes) ([]*musterv1.DownNode, error) {
	ctx, cancel := context.WithTimeout(ctx, clustersTimeout)
	defer cancel()
	began, path := time.Now(), s.clustersPath()
	if !began.Before(s.connections.sweepDue) {
		path = allClusters
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://envoy"+path, nil)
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
	down, err := parseClusters(resp.Body, calls, s.fallible.clusters.found, &s.connections)
	if err == nil && path == allClusters {
		s.connections.swept(began, time.Since(began))
	}
	return down, err
}

// parseClusters reads the text form of /clusters, which unlike JSON can be read line by line. Each cluster has a
// line NAME::added_via_api::BOOL, and for each node its counters and then a line NAME::ADDRESS::health_flags::FLAGS.
// Clusters of the bootstrap are no upstreams. It adds the calls that plugins had Envoy make to calls, and the other
// connections to history. A node with a name in known is down if Envoy lists no address for it.
func parseClusters(r io.Reader, calls outcomes, known map[string]*fallibleCluster, history *connectionHistory) ([]*musterv1.DownNode, error) {
	var down []*musterv1.DownNode
	var cluster listedCluster
	now, lines := time.Now(), bufio.NewScanner(r)
	for lines.Scan() {
		if name, dynamic, found := bytes.Cut(lines.Bytes(), []byte("::added_via_api::")); found {
			down, cluster = cluster.appendDown(down, history, now), listedCluster{}
			if string(dynamic) == "true" && !bytes.HasPrefix(name, []byte(wire.InternalClusterPrefix)) {
				cluster = newListedCluster(string(name), known[string(name)])
			}
		} else if cluster.name != "" {
			calls.addNode(cluster.name, lines.Bytes())
			cluster.add(lines.Bytes())
		}
	}
	if err := lines.Err(); err != nil {
		return nil, err // the last cluster may lack nodes, whose history must stay
	}
	return cluster.appendDown(down, history, now), nil
}

// listedCluster collects the lines of one cluster. The zero value stands for one that is no upstream.
type listedCluster struct {
	name       string
	down       []*musterv1.DownNode
	healthy    int                 // the nodes that have not failed, without those in unchecked
	unresolved map[string][]string // as in fallibleCluster
	// unchecked has the counters by address. It is nil if the cluster has an active check, or is reported as a dependency.
	unchecked map[string]attempts
	failed    map[string]failedProbe // that of fallibleCluster, which may be nil
	// counters and hostname are of the node whose lines are being read.
	counters attempts
	hostname string
}

func newListedCluster(name string, known *fallibleCluster) listedCluster {
	c := listedCluster{name: name}
	if known != nil {
		c.failed = known.failed
		clear(c.failed)
	}
	if known != nil && known.settled {
		c.unresolved = maps.Clone(known.addresses)
	}
	if (known == nil || !known.checked) && !strings.HasPrefix(name, wire.CalloutPrefix) {
		c.unchecked = map[string]attempts{}
	}
	return c
}

func (c *listedCluster) add(line []byte) {
	if _, name, found := bytes.Cut(line, []byte("::hostname::")); found {
		c.hostname = string(name)
		delete(c.unresolved, c.hostname)
	}
	host, flags, found := bytes.Cut(line, []byte("::health_flags::"))
	if !found {
		c.counters.add(line)
		return
	}
	address := string(bytes.TrimPrefix(host, []byte(c.name+"::")))
	switch {
	case bytes.Contains(flags, []byte("/failed_active_hc")):
		c.down = append(c.down, &musterv1.DownNode{Cluster: c.name, Address: address, Reason: node.Active})
		if bytes.Contains(flags, []byte("/pending_active_hc")) {
			c.healthy++
		} else if c.failed != nil {
			c.failed[address] = failedProbe{hostname: c.hostname, timedOut: bytes.Contains(flags, []byte("/active_hc_timeout"))}
		}
	case bytes.Contains(flags, []byte("/failed_outlier_check")):
		c.down = append(c.down, &musterv1.DownNode{Cluster: c.name, Address: address, Reason: node.Passive})
	case c.unchecked == nil:
		c.healthy++
	default: // two names can have one address
		sum := c.unchecked[address]
		c.unchecked[address] = attempts{failed: sum.failed + c.counters.failed, connected: sum.connected + c.counters.connected}
	}
	c.counters = attempts{}
}

func (c *listedCluster) appendDown(down []*musterv1.DownNode, history *connectionHistory, now time.Time) []*musterv1.DownNode {
	if c.name == "" {
		return down
	}
	first := len(down)
	down, reachable := node.AppendUnreachable(append(down, c.down...), c.name, history.observe(c.name, c.unchecked, now), now)
	return node.Complete(down, first, c.name, c.healthy+reachable, slices.Concat(slices.Collect(maps.Values(c.unresolved))...))
}
