package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/routeindex"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/redisserver"
)

var timed = flag.Bool("timed", false, "enforce limits on elapsed time; needs an idle machine")

// The orders in which a case's configuration and its data planes come together.
const (
	// configuredFirst starts new data planes in a group that has the configuration.
	configuredFirst = "configured-first"
	// runningFirst applies it to data planes that have served other cases, over open connections.
	runningFirst = "running-first"
)

// TestBehaviour runs every behaviour case in both orders, on the embedded gateway and on the
// Envoys that MUSTER_E2E_ENVOYS names. Subtests are named CASE/ORDER/DATA-PLANE.
func TestBehaviour(t *testing.T) {
	runCases(t, loadCases(t), *certificates, configuredFirst, runningFirst)
}

// TestBehaviour_SharedTLS repeats the cases that send requests over TLS in groups with further
// certificates, where Envoy serves them through its internal listener.
func TestBehaviour_SharedTLS(t *testing.T) {
	if len(envoys) == 0 {
		t.Skip("it needs an Envoy")
	}
	runCases(t, slices.DeleteFunc(loadCases(t), func(c *behaviour.Case) bool {
		return !slices.ContainsFunc(c.Steps, func(s behaviour.Step) bool { return strings.Contains(s.Send+s.WebSocket+s.GRPC, "https://") })
	}), 3, runningFirst)
}

// TestBehaviour_KeyShards repeats the cases with credentials in groups with enough further consumers for shards.
func TestBehaviour_KeyShards(t *testing.T) {
	t.Parallel()
	s, file := newSiteHere(t), &strings.Builder{}
	file.WriteString("consumers:\n")
	for i := range 100 {
		fmt.Fprintf(file, "- {username: further-%d, plugins: {key-auth: {key: further-%032[1]d}}}\n", i)
	}
	s.always = filepath.Join(t.TempDir(), "consumers.yaml")
	if err := os.WriteFile(s.always, []byte(file.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	authenticates := regexp.MustCompile(`(key|basic|jwt|multi)_auth`)
	runCasesAt(t, s, slices.DeleteFunc(loadCases(t), func(c *behaviour.Case) bool { return !authenticates.MatchString(c.Name) }), runningFirst)
}

// TestBehaviour_IndexedRoutes repeats the cases in groups with so many further routes without a host that data planes index
// the catch-all, and the virtual hosts that inherit from it.
func TestBehaviour_IndexedRoutes(t *testing.T) {
	s, uris := newSiteHere(t), make([]string, routeindex.MaxListed+1)
	for i := range uris {
		uris[i] = fmt.Sprint("/~further/", i)
	}
	s.always = filepath.Join(t.TempDir(), "routes.yaml")
	file := "routes: [{id: further, uris: [" + strings.Join(uris, ", ") + "], upstream: {nodes: []}}]\n"
	if err := os.WriteFile(s.always, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Run("padding", func(t *testing.T) {
		s.group(t, "padded")
		g := &testGroup{site: s, id: "padded", planes: s.planes(t, "padded")}
		if err := g.apply(t.Context(), "routes:\n"+wideRoute); err != nil {
			t.Fatal(err)
		}
		for _, p := range g.planes {
			if p.envoy != nil && !p.hasRouteIndex(t) {
				t.Errorf("%s has no index", p.name)
			}
		}
	})
	runCasesAt(t, s, loadCases(t), runningFirst)
}

// TestBehaviour_OldEnvoy runs the cases once on the Envoy that MUSTER_E2E_OLD_ENVOY names.
func TestBehaviour_OldEnvoy(t *testing.T) {
	if len(oldEnvoys) == 0 {
		t.Skip("run make e2e")
	}
	s := newSiteHere(t)
	s.startPlanes = (*site).oldPlanes
	runCasesAt(t, s, loadCases(t), runningFirst)
}

// hasRouteIndex reports whether an Envoy has a virtual host with an index.
func (p *plane) hasRouteIndex(t *testing.T) bool {
	t.Helper()
	dump, err := p.envoy.Get(t.Context(), "/config_dump?resource=dynamic_route_configs")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(dump), "envoy.config.route.v3.RouteList")
}

// TestBehaviour_TimeLimits repeats the cases that expect a response within a time.
func TestBehaviour_TimeLimits(t *testing.T) {
	if !*timed {
		t.Skip("run make timed")
	}
	runCases(t, slices.DeleteFunc(loadCases(t), func(c *behaviour.Case) bool {
		return !slices.ContainsFunc(c.Steps, func(s behaviour.Step) bool { return s.Expect.Within != 0 })
	}), 0, configuredFirst, runningFirst)
}

// loadCases returns the behaviour cases. They keep `within` only with -timed.
func loadCases(t *testing.T) []*behaviour.Case {
	t.Helper()
	cases, err := behaviour.Load("behaviour/testdata")
	if err != nil {
		t.Fatal(err)
	}
	if *timed {
		return cases
	}
	for _, c := range cases {
		for i := range c.Steps {
			c.Steps[i].Expect.Within = 0
		}
	}
	return cases
}

// runCases runs cases in groups that have a number of certificates beside those of the case.
func runCases(t *testing.T, cases []*behaviour.Case, certificates int, orders ...string) {
	s := newSiteHere(t)
	s.addCertificates(t, certificates)
	runCasesAt(t, s, cases, orders...)
}

func runCasesAt(t *testing.T, at *site, cases []*behaviour.Case, orders ...string) {
	s := &suite{site: at, t: t, idle: map[groupKind][]*testGroup{}, ran: map[string]int{}, right: map[string]int{}}
	run := map[string]func(*testing.T, *behaviour.Case){configuredFirst: s.runConfiguredFirst, runningFirst: s.runRunningFirst}
	// Not t.Parallel, which runs one case for each processor: most cases wait for something.
	var running errgroup.Group
	running.SetLimit(6)
	for _, c := range cases {
		running.Go(func() error {
			t.Run(c.Name, func(t *testing.T) {
				for _, order := range orders {
					t.Run(order, func(t *testing.T) { run[order](t, c) })
				}
			})
			return nil
		})
	}
	_ = running.Wait()
	for _, name := range slices.Sorted(maps.Keys(s.ran)) {
		t.Logf("%s: %d of %d cases right", name, s.right[name], s.ran[name])
	}
	t.Logf("%s: %d requests used a connection that was older than their configuration", runningFirst, s.earlyRequests)
	// Single cases may have no such request, but on average each has more than one.
	const enoughForAnAverage = 20
	if s.ranRunningFirst >= enoughForAnAverage && s.earlyRequests < s.ranRunningFirst {
		t.Errorf("only %d requests of %d runs used an older connection", s.earlyRequests, s.ranRunningFirst)
	}
}

// suite is what the cases of TestBehaviour share.
type suite struct {
	*site
	t *testing.T

	mu            sync.Mutex
	idle          map[groupKind][]*testGroup // long-lived groups between two cases
	groups        int
	ran, right    map[string]int // cases, by data plane and order
	earlyRequests int
	// ranRunningFirst counts the cases that ran in that order.
	ranRunningFirst int
}

// testGroup is a group with its data planes. It runs one case at a time.
type testGroup struct {
	site   *site
	id     string
	planes []*plane
	config string // what it serves
}

// apply replaces the configuration, and returns when all data planes serve it.
func (g *testGroup) apply(ctx context.Context, config string) error {
	revision, err := g.site.sync(ctx, g.id, config)
	if err != nil {
		return err
	}
	g.config = config
	return g.await(ctx, revision)
}

func (g *testGroup) await(ctx context.Context, revision uint64) error {
	if err := g.site.wait(ctx, g.id, revision, len(g.planes)); err != nil {
		return err
	}
	for _, p := range g.planes {
		if err := p.settled(ctx); err != nil {
			return err
		}
	}
	return nil
}

// change is apply for a group with open connections. It fails if Envoy changes a listener for a
// configuration that does not declare that.
func (g *testGroup) change(ctx context.Context, config string) error {
	first := g.planes[0].envoy
	if first == nil || behaviour.Drains(config) {
		return g.apply(ctx, config)
	}
	const changed = `^listener_manager\.listener_(modified|removed)$`
	before, err := first.Sum(ctx, changed)
	if err != nil {
		return err
	}
	if err := g.apply(ctx, config); err != nil {
		return err
	}
	after, err := first.Sum(ctx, changed)
	if err == nil && after != before {
		return errors.New(`the configuration changes a listener, which drains connections; if it has to, add a line "# drains: REASON" to it`)
	}
	return err
}

var loopbackNode = regexp.MustCompile(`(127\.\d+\.\d+\.\d+)(?::|, port: )\$`)

// loopbackAddresses returns the addresses of a case's clients and upstream nodes.
func loopbackAddresses(c *behaviour.Case) []string {
	var addresses []string
	for _, step := range c.Steps {
		if step.Client != "" {
			addresses = append(addresses, step.Client)
		}
	}
	for _, config := range c.Configs {
		for _, match := range loopbackNode.FindAllStringSubmatch(config, -1) {
			addresses = append(addresses, match[1])
		}
	}
	return addresses
}

// newWorld starts the backends of a case, and returns them with its first configuration.
func newWorld(t *testing.T, c *behaviour.Case) (*behaviour.World, string) {
	t.Helper()
	testmode.NeedLoopback(t, loopbackAddresses(c)...)
	w, err := behaviour.NewWorld(c, authority)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	first, err := w.Expand(c.Configs[behaviour.FirstConfig])
	if errors.Is(err, redisserver.ErrMissing) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return w, first
}

// groupOf names the group of a case. The name decides whether Envoys have agents.
func groupOf(c *behaviour.Case) string { return strings.ReplaceAll(c.Name, "_", "-") }

func (s *suite) runConfiguredFirst(t *testing.T, c *behaviour.Case) {
	w, first := newWorld(t, c)
	g := &testGroup{site: s.site, id: groupOf(c), config: first}
	s.group(t, g.id)
	revision, err := s.sync(t.Context(), g.id, first)
	if err != nil {
		t.Fatal(err)
	}
	g.planes = s.planes(t, g.id)
	if err := g.await(t.Context(), revision); err != nil {
		// The steps run nevertheless: they show which data plane is missing.
		t.Error(err)
	}
	s.runOnEach(t, c, g, configuredFirst, func(ctx context.Context, p *plane) error {
		if g.config != first {
			if err := g.apply(ctx, first); err != nil {
				return err
			}
		}
		return g.runTraced(ctx, caseFor(p, c), w, p.gate)
	})
}

func (s *suite) runRunningFirst(t *testing.T, c *behaviour.Case) {
	w, first := newWorld(t, c)
	preceding, err := behaviour.Preceding(first)
	if err != nil {
		t.Fatal(err)
	}
	g := s.borrow(t, kindFor(c))
	begin := func(ctx context.Context) error {
		if err := g.apply(ctx, preceding); err != nil {
			return err
		}
		for _, p := range g.planes {
			if err := c.Prepare(ctx, w, p.gate); err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
		}
		return g.change(ctx, first)
	}
	begun := false
	s.runOnEach(t, c, g, runningFirst, func(ctx context.Context, p *plane) error {
		if !begun {
			if err := begin(ctx); err != nil {
				return err
			}
			begun = true
		}
		return caseFor(p, c).Run(ctx, w, p.gate, func(ctx context.Context, config string) error {
			begun = false // the next data plane begins again
			return g.change(ctx, config)
		})
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.earlyRequests += w.EarlyRequests()
	s.ranRunningFirst++
}

// caseFor adapts a case to an Envoy before 1.40, which counts a local limit for each ssl.
func caseFor(p *plane, c *behaviour.Case) *behaviour.Case {
	if sharesManagers(p) || c.Name != "ssl_shared" {
		return c
	}
	adapted := *c
	adapted.Steps = slices.Clone(c.Steps)
	second := slices.IndexFunc(c.Steps, func(s behaviour.Step) bool { return s.Send == "GET https://two.test/limited" })
	adapted.Steps[second].Expect.Status = http.StatusOK
	return &adapted
}

// runOnEach runs a subtest for each data plane, and counts the results.
func (s *suite) runOnEach(t *testing.T, c *behaviour.Case, g *testGroup, order string, run func(context.Context, *plane) error) {
	for _, p := range g.planes {
		t.Run(p.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			err := run(ctx, p)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.ran[p.name+", "+order]++
			if err != nil {
				t.Fatalf("%s\n%v", c.Promise, err)
			}
			s.right[p.name+", "+order]++
		})
	}
}

// groupKind is what a case needs of a long-lived group.
type groupKind struct {
	agents       bool
	drainSeconds int // 0 is the shortest
}

// kindFor gives a case that uses draining connections the time to do so: on a busy machine, the other data planes may
// get a configuration seconds after Envoy has begun to drain. A case that waits for the end of a drain must wait longer.
func kindFor(c *behaviour.Case) groupKind {
	kind := groupKind{agents: strings.HasPrefix(groupOf(c), withAgents)}
	if slices.ContainsFunc(c.Steps, func(s behaviour.Step) bool { return s.Draining }) {
		kind.drainSeconds = 8
	}
	return kind
}

// borrow returns a long-lived group for the duration of a test, and starts one if none is idle.
// A group in which a test failed is not used again.
func (s *suite) borrow(t *testing.T, kind groupKind) *testGroup {
	t.Helper()
	var g *testGroup
	s.mu.Lock()
	if idle := s.idle[kind]; len(idle) > 0 {
		g, s.idle[kind] = idle[0], idle[1:]
	} else {
		s.groups++
		g = &testGroup{site: s.site, id: fmt.Sprintf("running-%d", s.groups)}
	}
	s.mu.Unlock()
	if g.planes == nil {
		if kind.agents {
			g.id = withAgents + g.id
		}
		owner := outliving{s.t, t}
		s.group(owner, g.id)
		at := *s.site
		at.drainSeconds = kind.drainSeconds
		g.planes = at.planes(owner, g.id)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs of group %s follow at the end of %s", g.id, s.t.Name())
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.idle[kind] = append(s.idle[kind], g)
	})
	return g
}

// outliving lets a subtest start things that last as long as its parent. A failure to start them
// ends the subtest.
type outliving struct {
	testing.TB
	subtest *testing.T
}

func (o outliving) Fatal(args ...any)                 { o.subtest.Fatal(args...) }
func (o outliving) Skipf(format string, args ...any)  { o.subtest.Skipf(format, args...) }
func (o outliving) Fatalf(format string, args ...any) { o.subtest.Fatalf(format, args...) }
