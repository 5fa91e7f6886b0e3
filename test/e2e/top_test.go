//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// watchedShop has no ids, and two routes that a rollout counts under one name.
func watchedShop(backend *upstream.Backend) string {
	return fmt.Sprintf(`services:
- {name: a/b, upstream: {nodes: {%[1]q: 1}}, routes: [{name: "c, v1.2 é.", uris: [/ok]}]}
- {name: a, upstream: {nodes: {%[1]q: 1}}, routes: [{name: "b/c, v1.2 é.", uris: [/fail], plugins: {fault-injection: {abort: {http_status: 503}}}}]}`, backend.Addr())
}

// watched is a group whose traffic a test polls.
type watched struct {
	*site
	id     string
	planes []*plane
}

// keepWatching polls until the result is called.
func (w watched) keepWatching(t *testing.T) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var polling sync.WaitGroup
	polling.Go(func() {
		for sleep.For(ctx, time.Second) {
			_, _ = w.Top.GetTraffic(ctx, &musterv1.GetTrafficRequest{Group: w.id})
		}
	})
	t.Cleanup(polling.Wait)
	return func() { cancel(); polling.Wait() }
}

// await polls until the summary of a response begins with want.
func (w watched) await(t *testing.T, want string) (resp *musterv1.GetTrafficResponse) {
	t.Helper()
	if err := eventually(t.Context(), 2*time.Minute, func() (err error) {
		if resp, err = w.Top.GetTraffic(t.Context(), &musterv1.GetTrafficRequest{Group: w.id}); err != nil {
			return err
		}
		got := fmt.Sprintf("%d of %d: %d unrouted", resp.GetCoveredDataPlanes(), resp.GetConnectedDataPlanes(), resp.GetUnroutedRequests())
		for _, r := range append(resp.GetServices(), resp.GetRoutes()...) {
			got += fmt.Sprintf("; %s %d/%d", display.Title(r.GetKey()), r.GetFigures().GetErrors(), r.GetFigures().GetRequests())
		}
		if resp.GetUntil() == nil || !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s: got %q, want %q", w.id, got, want)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return resp
}

// request sends each data plane four requests.
func (w watched) request(t *testing.T) {
	t.Helper()
	for _, p := range w.planes {
		for _, path := range []string{"/ok", "/ok", "/fail", "/nowhere"} {
			if _, _, err := p.get(t.Context(), "shop.test"+path); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// after is the summary after some rounds of request.
func (w watched) after(rounds int) string {
	n := rounds * len(w.planes)
	return fmt.Sprintf("%[1]d of %[1]d: %[2]d unrouted; service/a/b 0/%[3]d; service/a %[2]d/%[2]d; route/c, v1.2 é. 0/%[3]d; route/b/c, v1.2 é. %[2]d/%[2]d", len(w.planes), n, 2*n)
}

// awaitIdleEnvoys waits until the Envoys have stopped counting, and checks that no listener has changed.
func (w watched) awaitIdleEnvoys(t *testing.T) {
	t.Helper()
	for _, p := range w.planes {
		if p.envoy == nil {
			continue
		}
		if err := eventually(t.Context(), 90*time.Second, func() error {
			values, err := p.envoy.Get(t.Context(), "/runtime")
			if strings.Contains(string(values), "muster_rollout.") {
				return fmt.Errorf("%s still counts: %s", p.name, values)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		p.checkCountingEnded(t)
	}
}

func newWatched(t *testing.T, s *site, group, config string, start func(group string) []*plane) watched {
	t.Helper()
	// The group is not deleted at the end, when its servers may be gone.
	if _, err := s.Admin.CreateGroup(t.Context(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: group}}); err != nil {
		t.Fatal(err)
	}
	revision, err := s.sync(t.Context(), group, config)
	if err != nil {
		t.Fatal(err)
	}
	w := watched{s, group, start(group)}
	if err := s.wait(t.Context(), group, revision, len(w.planes)); err != nil {
		t.Fatal(err)
	}
	return w
}

// modified returns when each file below a directory was last written.
func modified(t *testing.T, dir string) map[string]time.Time {
	t.Helper()
	times := map[string]time.Time{}
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, _ error) error {
		if info, err := d.Info(); err == nil && !d.IsDir() {
			times[path] = info.ModTime()
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return times
}

// TestTop_CountsEveryRequestOnce watches data planes of all kinds, on three servers and below two relays, before,
// during and after a rollout, and under a new leader.
func TestTop_CountsEveryRequestOnce(t *testing.T) {
	t.Parallel()
	c, err := control.StartCluster(t.Context(), muster, t.TempDir(), 3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	s := &site{Dev: &control.Dev{API: c.API}}
	upper := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "upper", c.XDSAddrs[2]) })
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "lower", upper.XDSAddr) }))
	stable, staged := startBackend(t, "stable"), startBackend(t, "staged")
	var groups []watched
	for _, group := range []string{"alone", withAgents + "agents"} {
		groups = append(groups, newWatched(t, s, group, watchedShop(stable), func(group string) []*plane {
			planes := []*plane{s.startGateway(t, group), below.startGateway(t, group)}
			for i, binary := range envoys {
				if i == 0 || group == "alone" {
					planes = append(planes, s.startEnvoy(t, group, binary), below.startEnvoy(t, group, binary))
				}
			}
			return planes
		}))
	}
	each := func(do func(watched)) {
		for _, w := range groups {
			do(w)
		}
	}
	run := func(w watched, stdin string, args ...string) string {
		out, err := s.CLI(t.Context(), stdin, append(args, "-g", w.id)...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	covered := func(w watched) { w.await(t, fmt.Sprintf("%[1]d of %[1]d: 0 unrouted", len(w.planes))) }
	round := func(n int) {
		each(func(w watched) { w.request(t) })
		each(func(w watched) { w.await(t, w.after(n)) })
	}

	history, files := run(groups[0], "", "history", "-o", "json"), modified(t, upper.Dir)
	var stops []func()
	each(func(w watched) { stops = append(stops, w.keepWatching(t)) })
	each(covered)
	round(1)
	if now := run(groups[0], "", "history", "-o", "json"); now != history || !maps.Equal(files, modified(t, upper.Dir)) {
		t.Errorf("watching changed the history or the relay's files: %s\n%v\n%v", now, files, modified(t, upper.Dir))
	}
	if out := run(groups[0], "", "top", "service/a"); !strings.Contains(out, "route/b/c, v1.2 é.") || !strings.Contains(out, "100.0%") {
		t.Errorf("muster top printed:\n%s", out)
	}
	each(func(w watched) { run(w, watchedShop(staged), "apply", "-f", "-", "--rollout", "50%:approve") })
	round(2)
	each(func(w watched) { run(w, "", "rollout", "abort") })
	round(3)

	c.Members[0].Kill() // the leader since the start
	each(covered)
	round(1)
	for _, stop := range stops {
		stop()
	}
	each(func(w watched) { w.awaitIdleEnvoys(t) })
}

func TestTop_EnvoyStopsCountingWithoutItsRelay(t *testing.T) {
	if len(envoys) == 0 || envoys[0].SotW {
		t.Skip("needs an Envoy with incremental xDS")
	}
	t.Parallel()
	s := newSite(t, 0)
	relay := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) })
	w := newWatched(t, s, "g", watchedShop(startBackend(t, "a")), func(group string) []*plane {
		return []*plane{s.below(relay).startEnvoy(t, group, envoys[0])}
	})
	w.await(t, "1 of 1")
	relay.Kill()
	w.awaitIdleEnvoys(t)
	if status, _, err := w.planes[0].get(t.Context(), "shop.test/ok"); status != 200 {
		t.Errorf("after the layer expired: %d, %v", status, err)
	}
}

// An Envoy exports to each address of its bootstrap in turn, also to a relay that has no route to a server.
func TestTop_ARelayThatIsCutOffLosesNoRequests(t *testing.T) {
	if len(envoys) == 0 {
		t.Skip("needs an Envoy")
	}
	t.Parallel()
	s := newSite(t, 0)
	upper := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "upper", s.XDSAddr()) })
	edge := startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", upper.XDSAddr) })
	w := newWatched(t, s, "g", watchedShop(startBackend(t, "a")), func(string) []*plane { return nil })
	edgeServes := func(t *testing.T) {
		p := s.below(edge).startGateway(t, w.id)
		if err := eventually(t.Context(), 30*time.Second, func() error { return p.answers(t.Context(), "shop.test/ok", 200) }); err != nil {
			t.Fatal(err)
		}
	}
	t.Run("the relay stores the group", edgeServes)

	// The relay is down while Envoy starts, so that the xDS stream goes to the server.
	if err := errors.Join(edge.Stop(), upper.Stop()); err != nil {
		t.Fatal(err)
	}
	both := s.below(edge)
	both.XDSAddrs = append(both.XDSAddrs, s.XDSAddr())
	w.planes = []*plane{both.startEnvoy(t, w.id, envoys[0])}
	w.await(t, "1 of 1: 0 unrouted")
	if err := edge.Start(); err != nil {
		t.Fatal(err)
	}
	t.Run("the relay serves the group while it is cut off", edgeServes)

	for round := 1; round <= 2; round++ { // one export for each address
		w.request(t)
		w.await(t, w.after(round))
	}
}

func TestTop_SaysWhoAnsweredErrors(t *testing.T) {
	t.Parallel()
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(path.Base(r.URL.Path))
		if status == http.StatusOK { // the body ends early
			w.Header().Set("Content-Length", "1000000")
			defer func() { _, _ = w.Write(make([]byte, 500_000)) }()
		}
		w.WriteHeader(status)
	}))
	t.Cleanup(app.Close)
	config := fmt.Sprintf(`routes:
- {id: app, uri: /app/*, upstream: {nodes: {%[1]q: 1}}}
- {id: dead, uri: /dead, upstream: {nodes: {%[2]q: 1}}}
- {id: fault, uri: /fault, plugins: {fault-injection: {abort: {http_status: 500}}}, upstream: {nodes: {%[1]q: 1}}}
- {id: key, uri: /key, plugins: {key-auth: {}}, upstream: {nodes: {%[1]q: 1}}}`, app.Listener.Addr(), ports.Addr(t))
	const want = "200 cut APPLICATION, 500 GATEWAY, 503 GATEWAY, 503 APPLICATION, 401 GATEWAY, 404 GATEWAY, 404 APPLICATION"
	s := newSiteHere(t)
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) }))
	var groups []*watched
	watch := func(group string, start func(group string) *plane) {
		w := watched{site: s, id: group}
		s.output(t, "", "group", "create", group)
		revision, err := s.sync(t.Context(), group, config)
		w.planes = []*plane{start(group)}
		if errors.Join(err, s.wait(t.Context(), group, revision, 1)) != nil {
			t.Fatalf("%s has no configuration: %v", group, err)
		}
		w.keepWatching(t)
		groups = append(groups, &w)
	}
	watch("gateway", func(group string) *plane { return below.startGateway(t, group) })
	for i, binary := range envoys {
		for _, prefix := range []string{withAgents, ""} {
			watch(fmt.Sprint(prefix, "envoy", i), func(group string) *plane { return below.startEnvoy(t, group, binary) })
		}
	}
	for _, w := range groups {
		w.await(t, "1 of 1")
		for _, path := range []string{"/app/204", "/app/200", "/app/503", "/app/404", "/dead", "/fault", "/key", "/nowhere"} {
			_, _, _ = w.planes[0].get(t.Context(), "a.test"+path) // one is cut off
		}
	}
	for _, w := range groups {
		if err := eventually(t.Context(), time.Minute, func() error {
			total := w.await(t, "1 of 1").GetTotal()
			var causes []string
			for _, c := range append(total.GetErrorCounts(), total.GetClientErrorCounts()...) {
				causes = append(causes, fmt.Sprint(c.GetStatus(), map[bool]string{true: " cut"}[c.GetTruncated()], " ", strings.TrimPrefix(c.GetResponder().String(), "RESPONDER_")))
			}
			if got := strings.Join(causes, ", "); got != want {
				return fmt.Errorf("%s: got %q, want %q", w.id, got, want)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
}
