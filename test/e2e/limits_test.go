//go:build e2e

package e2e

import (
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
)

var measureLimits = flag.Bool("limits.measure", false, "measure limits with policy group, for ten minutes")

// sized returns full, or tiny with -short, which only shows that the measurements still run.
func sized[T any](full, tiny T) T {
	if testing.Short() {
		return tiny
	}
	return full
}

// limitedSite is a cluster of three servers with a group that allows 1,000 requests for each X-Key.
type limitedSite struct {
	*site
	cluster  *control.Cluster
	revision uint64
}

const limitedGroup = withAgents + "limited"

func newLimitedSite(t *testing.T, window time.Duration) *limitedSite {
	cluster, err := control.StartCluster(t.Context(), muster, t.TempDir(), 3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	s := &limitedSite{site: &site{Dev: &control.Dev{API: cluster.API}}, cluster: cluster}
	s.group(t, limitedGroup)
	if s.revision, err = s.sync(t.Context(), limitedGroup, fmt.Sprintf(`
global_rules:
  limit-count: {count: 1000, time_window: %.0f, policy: group, key: http_x_key, rejected_code: 429}
services:
- {name: s, upstream: {nodes: {%q: 1}}, routes: [{name: all, uris: ["/*"]}]}
`, window.Seconds(), startBackend(t, "a").Addr())); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *limitedSite) relay(t *testing.T, server int) *control.Relay {
	return startRelay(t, func() (*control.Relay, error) {
		return control.StartRelay(muster, t.TempDir(), fmt.Sprint("relay-", server), s.XDSAddrs[server])
	})
}

// tenPlanes starts two data planes at each server and at each of two relays. Two are Envoys with agents.
func (s *limitedSite) tenPlanes(t *testing.T) (planes []*plane, ofFirst *control.Relay) {
	parents := []*control.Relay{s.relay(t, 1), s.relay(t, 2)}
	for _, addr := range s.XDSAddrs {
		parents = append(parents, &control.Relay{XDSAddr: addr})
	}
	for i := range 10 {
		if at := s.below(parents[i%5]); i == 1 || i == 3 {
			planes = append(planes, at.startEnvoy(t, limitedGroup, envoys[0]))
		} else {
			planes = append(planes, at.startGateway(t, limitedGroup))
		}
	}
	if err := s.wait(t.Context(), limitedGroup, s.revision, len(planes)); err != nil {
		t.Fatal(err)
	}
	for _, p := range planes {
		if err := p.settled(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return planes, parents[0]
}

// unevenLoad sends requests for a time, the nth data plane 1/n as many as the first, and returns how many
// passed.
func unevenLoad(t *testing.T, planes []*plane, key string, perSecond int, d time.Duration) int {
	var lots []*plane
	for i, p := range planes {
		lots = append(lots, slices.Repeat([]*plane{p}, 2520/(i+1))...)
	}
	client := &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
	defer client.CloseIdleConnections()
	var passed atomic.Int64
	var all sync.WaitGroup
	random := rand.New(rand.NewPCG(testseed.Value(), 0))
	for at, began := time.Duration(0), time.Now(); at < d; at += time.Second / time.Duration(perSecond) {
		time.Sleep(at - time.Since(began))
		if time.Since(began)-at > 500*time.Millisecond {
			continue // no burst after a pause of the machine
		}
		p := lots[random.IntN(len(lots))]
		all.Go(func() {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.gate.HTTP, nil)
			req.Header.Set("X-Key", key)
			resp, err := client.Do(req)
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			_, _ = io.Copy(io.Discard, resp.Body)
			if resp.StatusCode == http.StatusOK {
				passed.Add(1)
			} else if resp.StatusCode != http.StatusTooManyRequests {
				t.Errorf("status %d", resp.StatusCode)
			}
		})
	}
	all.Wait()
	return int(passed.Load())
}

func passedBetween(t *testing.T, what string, passed, low, high int) {
	t.Helper()
	if t.Logf("%s: %d passed", what, passed); passed < low || passed > high {
		t.Errorf("%s: want %d to %d", what, low, high)
	}
}

func TestLimits_TenDataPlanesShareABudget(t *testing.T) {
	t.Parallel()
	planes, _ := newLimitedSite(t, time.Hour).tenPlanes(t)
	passedBetween(t, "2,000 requests", unevenLoad(t, planes, "k", 100, 20*time.Second), 950, 1050)
}

func TestLimits_MeasureAccuracy(t *testing.T) {
	if !*measureLimits {
		t.Skip("run make limits-measure")
	}
	window := sized(time.Minute, 2*time.Second)
	s := newLimitedSite(t, window)
	planes, relay := s.tenPlanes(t)
	// The pause keeps the next window's requests out of the count.
	minute := func(key string, perSecond, low, high int) {
		next := time.After(window + 100*time.Millisecond)
		passedBetween(t, key, unevenLoad(t, planes, key, perSecond, window-time.Second), sized(low, 1), high)
		<-next
	}
	var all sync.WaitGroup
	for _, perSecond := range []int{16, 20, 50, 250} {
		all.Go(func() {
			for range 3 {
				minute(fmt.Sprint(perSecond, " a second"), perSecond, min(1000, 59*perSecond)*95/100, 1050)
			}
		})
	}
	all.Wait()

	withFault := func(what string, fault func(), low, high int) {
		all.Go(func() { minute(what, 50, low, high) })
		time.Sleep(window / 6)
		fault()
		all.Wait()
	}
	withFault("the leader changes", func() {
		if _, err := s.Peers.TransferLeader(t.Context(), &musterv1.TransferLeaderRequest{}); err != nil {
			t.Error(err)
		}
	}, 950, 1050)
	withFault("40% of the load is cut off", relay.Kill, 950, 1550)
	minute("40% of the load is cut off", 50, 950, 1550)
	if err := relay.Start(); err != nil {
		t.Fatal(err)
	}
	minute("the relay is back", 50, 950, 1250)
	withFault("all servers are dead", s.cluster.Close, 800, 1200)
	minute("all servers are dead", 50, 800, 1200)
}
