//go:build e2e

package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/load"
)

var (
	drains    = flag.Int("drains", 40, "how many draining changes TestKeyShards_EnvoySurvivesDrains makes")
	clientCAs = flag.Int("client-cas", 200, "how many ssls TestKeyShards_ManyClientCAs has")
)

const (
	shardGroup = "shards"
	// shardedKeys is the number of changing keys, which is enough for shards.
	shardedKeys = 200
	steadyKey   = "a-key-that-stays"
)

// shardSite has a group with a guarded route, an ssl and the consumer of steadyKey.
type shardSite struct {
	*site
	t *testing.T
	// writing keeps commits away from a restore, which would refuse them.
	writing sync.Mutex
}

func newShardSite(t *testing.T, drainSeconds int) *shardSite {
	s := &shardSite{site: newSite(t, 0), t: t}
	s.drainSeconds = drainSeconds
	s.group(t, shardGroup)
	guarded := routeOf("s", "/*")
	guarded.GetPut().GetRoute().Plugins = keyAuth()
	s.change(serviceOn("s", "s.example.com", "", startBackend(t, "a")), guarded, consumer("steady"), keyOf("steady", steadyKey), s.ssl(0))
	return s
}

func (s *shardSite) tryChange(ctx context.Context, changes ...*musterv1.Change) (uint64, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.commit(ctx, shardGroup, changes...)
}

func (s *shardSite) change(changes ...*musterv1.Change) {
	s.t.Helper()
	if _, err := s.tryChange(s.t.Context(), changes...); err != nil {
		s.t.Fatal(err)
	}
}

// command runs the command line while nothing else writes.
func (s *shardSite) command(args ...string) {
	s.t.Helper()
	s.writing.Lock()
	defer s.writing.Unlock()
	if _, err := s.CLI(s.t.Context(), "", args...); err != nil {
		s.t.Fatal(err)
	}
}

func (s *shardSite) backup() (file string) {
	file = filepath.Join(s.t.TempDir(), "backup")
	s.command("backup", "save", "--plaintext", file)
	return file
}

// arrived returns when the data planes have the group's revision. It ends the test if an Envoy has exited.
func (s *shardSite) arrived(planes ...*plane) {
	s.t.Helper()
	err := s.wait(s.t.Context(), shardGroup, 0, len(planes))
	for _, p := range planes {
		if p.envoy != nil && !p.envoy.Running() {
			s.t.Fatalf("%s has exited", p.name)
		}
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shardSite) ssl(n int) *musterv1.Change {
	return certificate(fmt.Sprint("c", n), fmt.Sprintf("c%d.example.com", n), mustLeaf(s.t, "*.example.com"))
}

func numberedKey(n int) string { return fmt.Sprintf("key-%032d", n) }

// numberedKeys gives the keys from first on to their consumers. Key n replaces key n-shardedKeys.
func numberedKeys(first, count int) (changes []*musterv1.Change) {
	for n := first; n < first+count; n++ {
		name := fmt.Sprint("user", n%shardedKeys)
		changes = append(changes, consumer(name), keyOf(name, numberedKey(n)))
	}
	return changes
}

// checksKeys expects the data plane to accept the key, and no other.
func (p *plane) checksKeys(t *testing.T, key string) {
	t.Helper()
	if err := eventually(t.Context(), ackTimeout, func() error {
		return errors.Join(
			p.answers(t.Context(), "s.example.com/", http.StatusOK, "apikey", key),
			p.answers(t.Context(), "s.example.com/", http.StatusUnauthorized, "apikey", "wrong"))
	}); err != nil {
		t.Error(err)
	}
}

// steadyLoad sends steadyKey over new connections. stop fails the test for each response other than 200.
// A connection that is cut at the end of a drain does not count.
func steadyLoad(t *testing.T, planes ...*plane) (stop func()) {
	var requests []load.Request
	for _, p := range planes {
		p.checksKeys(t, steadyKey)
		requests = append(requests, load.Request{
			Name: p.name, Addr: p.gate.HTTP, Host: "s.example.com", Path: "/", Header: http.Header{"Apikey": {steadyKey}, "Connection": {"close"}},
		})
	}
	running := load.Start(t.Context(), 10*time.Millisecond, requests...)
	return func() {
		report := running.Stop()
		refused := slices.DeleteFunc(report.Failures, func(f string) bool { return !strings.Contains(f, "status ") })
		if len(refused) > 0 || report.Failed*10 >= report.Sent {
			t.Errorf("%d of %d requests with a valid key failed: %q", report.Failed, report.Sent, refused[:min(5, len(refused))])
		}
	}
}

// TestKeyShards_EnvoySurvivesDrains changes keys 25 times a second while filter chains finish draining, and restores a
// backup with one key. Requests keep the worker busy, which widens a race that can crash Envoy.
func TestKeyShards_EnvoySurvivesDrains(t *testing.T) {
	for _, binary := range envoys {
		t.Run(binary.Name(), func(t *testing.T) { drainUnderChangingKeys(t, binary) })
	}
}

func drainUnderChangingKeys(t *testing.T, binary envoy.Binary) {
	const restoreEvery, busyClients = 30, 200
	s := newShardSite(t, 1)
	fewKeys := s.backup()
	s.change(numberedKeys(0, shardedKeys)...)
	p := s.startEnvoy(t, shardGroup, binary)
	s.arrived(p)
	defer steadyLoad(t, p)()
	busy := load.Request{Addr: p.gate.HTTP, Host: "none.example.com", Path: "/", Want: http.StatusNotFound}
	defer load.Start(t.Context(), time.Microsecond, slices.Repeat([]load.Request{busy}, busyClients)...).Stop()

	ctx, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	next := shardedKeys
	writer.Go(func() {
		for ; sleep.For(ctx, 40*time.Millisecond); next += 10 {
			if _, err := s.tryChange(t.Context(), numberedKeys(next, 10)...); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for n, ssl := 1, 0; n <= *drains; n++ {
		switch {
		case n%restoreEvery == 0:
			s.command("backup", "restore", fewKeys, "--yes")
			s.change(append(numberedKeys(0, shardedKeys), s.ssl(n), remove(musterv1.Kind_KIND_SSL, "c0"))...)
			ssl = n
		case n%3 == 0:
			s.change(put(&musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{
				TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{fmt.Sprint("192.0.2.", 1+n%250)}},
			}}}))
		default:
			s.change(s.ssl(n), remove(musterv1.Kind_KIND_SSL, fmt.Sprint("c", ssl)))
			ssl = n
		}
		sleep.For(ctx, 250*time.Millisecond)
		t.Logf("drain %d", n)
		s.arrived(p) // otherwise Envoy could get several changes as one
	}
	sleep.For(ctx, 2*time.Second) // the last drain ends
	stop()
	writer.Wait()
	s.arrived(p)
	p.checksKeys(t, numberedKey(next-1))
	modified, err := p.envoy.Sum(t.Context(), `^listener_manager\.listener_modified$`)
	if err != nil || modified < int64(*drains) {
		t.Errorf("%d listeners were modified for %d drains: %v", modified, *drains, err)
	}
	t.Logf("%d drains, %d modified listeners, %d changed keys", *drains, modified, next-shardedKeys)
}

// TestKeyShards_Restores keeps the chains of every step draining. A TLS chain that has outlived an update
// of its listener crashes Envoy if a restore removes the shards and the keys then return.
func TestKeyShards_Restores(t *testing.T) {
	t.Parallel()
	const drainSeconds = 8
	s := newShardSite(t, drainSeconds)
	fewKeys := s.backup()
	planes := s.planes(t, shardGroup)
	s.change(numberedKeys(0, shardedKeys)...)
	s.arrived(planes...)
	s.change(s.ssl(1))
	s.arrived(planes...)
	sleep.For(t.Context(), (drainSeconds+1)*time.Second) // Envoy frees the listener from before the second ssl
	defer steadyLoad(t, planes...)()

	first := 0
	for range 2 {
		s.command("backup", "restore", fewKeys, "--yes")
		s.arrived(planes...)
		first += shardedKeys
		s.change(numberedKeys(first, shardedKeys)...)
		s.arrived(planes...)
		for _, p := range planes {
			p.checksKeys(t, numberedKey(first))
		}
	}
	sleep.For(t.Context(), (drainSeconds+1)*time.Second)
	s.arrived(planes...)
}

// TestKeyShards_ManyClientCAs gives the oldest Envoy a connection manager with shards for each of many ssls. Each
// manager has a rule for every such ssl, so 1,000 take minutes and far more than the default heap.
func TestKeyShards_ManyClientCAs(t *testing.T) {
	t.Parallel()
	ssls := *clientCAs
	s := newShardSite(t, 1)
	changes := numberedKeys(0, shardedKeys)
	for n := range ssls {
		c := s.ssl(n)
		if n == ssls-1 {
			c.GetPut().GetSsl().Snis = []string{"s.example.com"}
		}
		c.GetPut().GetSsl().Client = &musterv1.SslClient{Ca: authority.CertPEM}
		changes = append(changes, c)
	}
	s.change(changes...)
	oldest := slices.MinFunc(slices.Concat(envoys, oldEnvoys), func(a, b envoy.Binary) int { return strings.Compare(a.Version, b.Version) })
	p := s.startEnvoyAt(t, shardGroup, oldest, "127.0.0.1", "--max-heap", "16384")
	began, client := time.Now(), mustLeaf(t, "client.test").TLS
	responds := func(key string, want int) {
		t.Helper()
		config := &tls.Config{ServerName: "s.example.com", RootCAs: authority.Pool(), Certificates: []tls.Certificate{client}}
		if err := eventually(t.Context(), 10*time.Minute, func() error {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+p.gate.HTTPS, nil)
			req.Host, req.Header = "s.example.com", http.Header{"Apikey": {key}}
			resp, err := (&http.Client{Timeout: ackTimeout, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Do(req)
			if err == nil && resp.Body.Close() == nil && resp.StatusCode != want {
				err = fmt.Errorf("status %d, want %d", resp.StatusCode, want)
			}
			return err
		}); err != nil {
			t.Fatalf("%s, key %s: %v", p.name, key, err)
		}
	}
	responds(numberedKey(0), http.StatusOK)
	heap, _ := p.envoy.Get(t.Context(), "/memory") // only for the log
	t.Logf("%s serves after %s with %s", p.name, time.Since(began).Round(time.Second), heap)
	s.change(numberedKeys(shardedKeys, 1)...)
	responds(numberedKey(shardedKeys), http.StatusOK)
	responds(numberedKey(0), http.StatusUnauthorized)
}
