package nodewatch

import (
	"cmp"
	"context"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/sleep"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	interval     = 3 * time.Second
	fetchTimeout = 4 * time.Second
	waitTime     = time.Minute
)

// response is what a server does. The zero value lists no instance.
type response struct {
	nodes     []string
	unhealthy int
	skipped   error
	err       error
	hangs     bool
	filtered  bool
}

func lists(nodes ...string) response { return response{nodes: nodes} }

// site is a registry of two servers, and a disk. It is a Consul whose clusters have no rules, unless a test says otherwise.
type site struct {
	*testing.T
	registriesFile string
	refused        error // a server's fault
	registryType   string

	mu            sync.Mutex
	responses     [2]response
	changed       chan struct{}
	index         uint64
	requests      [2]int
	lastService   string
	waiting, most int // most polls at a time
	polls         int
	file          []byte
	writes        int
	writeErr      error
	blind         bool // the token sees no other service
	tokenErr      error
	tokenChecks   int
}

// inSite runs a test with a fake clock.
func inSite(t *testing.T, test func(s *site)) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "registries.yaml")
	const registries = `discovery: {consul: {servers: &urls ["http://127.0.0.1:1", "http://127.0.0.1:2"]}, eureka: {host: *urls, fetch_interval: 3}}`
	if err := os.WriteFile(file, []byte(registries), 0o600); err != nil {
		t.Fatal(err)
	}
	set, _, err := registry.Load(file, os.LookupEnv)
	if err != nil {
		t.Fatal(err)
	}
	_, refused := set.Registry(discovery.Consul).Fetch(t.Context(), 0, discovery.Query{Type: discovery.Consul, Service: "a"}, registry.Options{})
	set.Close()
	synctest.Test(t, func(t *testing.T) {
		test(&site{T: t, registriesFile: file, refused: refused, registryType: discovery.Consul, changed: make(chan struct{}), index: 1})
	})
}

func (s *site) Read() ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file, nil
}

func (s *site) Write(content []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writeErr == nil {
		s.file = content
		s.writes++
	}
	return s.writeErr
}

// locked waits for all goroutines to block, and then calls f, which may use the site's fields.
func (s *site) locked(f func()) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// set gives the servers their responses; a single one is for both.
func (s *site) set(responses ...response) {
	s.locked(func() {
		s.responses = [2]response{responses[0], responses[len(responses)-1]}
		s.index++
		close(s.changed)
		s.changed = make(chan struct{})
	})
}

func (s *site) fetch(ctx context.Context, server int, q discovery.Query, w registry.Options) (registry.List, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests[server]++
	s.lastService = q.Service
	count, pause, changed := &s.polls, 10*time.Millisecond, chan struct{}(nil)
	if w.Index > 0 {
		count = &s.waiting
	}
	if w.Index >= s.index {
		pause = cmp.Or(w.Limit, waitTime)
	}
	if w.Index == s.index {
		changed = s.changed
	}
	*count++
	defer func() { *count-- }()
	s.most = max(s.most, s.polls)
	s.mu.Unlock()
	select {
	case <-changed:
	case <-time.After(pause):
	case <-ctx.Done():
	}
	s.mu.Lock()
	r := s.responses[server]
	if r.hangs || strings.HasPrefix(q.Service, "hangs") {
		s.mu.Unlock()
		sleep.For(ctx, fetchTimeout)
		s.mu.Lock()
		r.err = s.refused
	}
	if r.err != nil {
		return registry.List{}, r.err
	}
	list := registry.List{Instances: len(r.nodes) + r.unhealthy, Skipped: r.skipped, Filtered: r.filtered}
	for _, n := range r.nodes {
		list.Nodes = append(list.Nodes, discovery.Node{Addr: netip.MustParseAddr(n), Weight: 1})
	}
	if q.Type != discovery.Consul {
		return list, nil
	}
	list.Version = s.index
	if list.Instances > 0 {
		list.Index = s.index
	}
	return list, nil
}

func (s *site) seesInstances(context.Context, int) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tokenChecks++
	return !s.blind, s.tokenErr
}

// start runs a watcher until stop or the end of the test.
func (s *site) start() (w *Watcher, stop func()) {
	w, err := New(Config{RegistriesFile: s.registriesFile, File: s, Disk: disk.New("")})
	if err != nil {
		s.Fatal(err)
	}
	w.sources[s.registryType].fetch, w.sources[s.registryType].seesInstances = s.fetch, s.seesInstances
	return w, s.background(w.Run)
}

func (s *site) background(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	stop = func() { cancel(); running.Wait() }
	s.Cleanup(stop)
	return stop
}

// follower is a cluster of a data plane.
type follower struct {
	*testing.T
	cluster io.Closer
	stop    func()
	mu      sync.Mutex
	calls   int
	nodes   []string
}

// open configures the cluster of a service.
func (s *site) open(w *Watcher, service string) io.Closer {
	c, err := w.Open(service, pluginconfig.Encode(assignment.Config{
		Query: discovery.Query{Type: s.registryType, Service: service}, Form: assignment.Form{DefaultPort: 80},
	}))
	if err != nil {
		s.Fatal(err)
	}
	return c
}

func (s *site) follow(w *Watcher, service string, hasEndpoints bool) *follower {
	f := &follower{T: s.T, cluster: s.open(w, service)}
	f.stop = s.background(func(ctx context.Context) {
		w.Follow(ctx, service, hasEndpoints, func(a *endpointv3.ClusterLoadAssignment) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.calls, f.nodes = f.calls+1, nil
			for _, tier := range a.GetEndpoints() {
				for _, e := range tier.GetLbEndpoints() {
					f.nodes = append(f.nodes, e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
				}
			}
		})
	})
	return f
}

func (f *follower) remove() {
	f.stop()
	_ = f.cluster.Close()
}

// state returns the nodes, or "warming" before the first assignment.
func (f *follower) state() string {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.calls == 0 {
		return "warming"
	}
	return strings.Join(f.nodes, " ")
}

func (f *follower) wantAfter(d time.Duration, want string) {
	f.Helper()
	time.Sleep(d)
	if got := f.state(); got != want {
		f.Errorf("after %s the cluster has %q, want %q", d, got, want)
	}
}

// wantFailing compares the failing dependencies with "ADDRESS CAUSE" for each, of which the start suffices.
func (s *site) wantFailing(w *Watcher, want ...string) {
	s.Helper()
	synctest.Wait()
	var got []string
	for _, d := range w.Failing() {
		got = append(got, d.GetAddress()+" "+d.GetCause())
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		s.Errorf("failing: %q, want %q", got, want)
	}
}
