//go:build e2e

package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
	"github.com/musterhq/muster/wire"
)

const (
	// firstSitePlan gives a change to the first data plane, and then to all.
	firstSitePlan = "site=0:5s,100%;requests=50,latency=off"
	// longerPlan holds until missing requests stand out, although a data plane's last ones on the stable side may
	// count as the cohort's.
	longerPlan = "site=0:15s,100%;requests=50,latency=off"
	// trialsAtOnce bounds the data planes and the load. A trial mostly waits.
	trialsAtOnce = 16
	// trialInterval is the time between the requests for a path to a data plane.
	trialInterval = 100 * time.Millisecond
	// verdictTimeout limits the time until a rollout reaches a state, on a busy machine.
	verdictTimeout = 2 * time.Minute
	// noResponse is the answer to a request that failed without a status.
	noResponse = "no response"
)

// fleetKind is a kind of data plane, and its way to the server.
type fleetKind struct {
	name string // the prefix of its groups
	// start starts a data plane with the label site.
	start func(t *testing.T, group, site string) *plane
}

// fleetKinds returns gateways, and each Envoy with and without agents. Half of them are below a relay.
func (s *site) fleetKinds(t *testing.T, envoyFlags ...string) (gateways, ofEnvoys []fleetKind) {
	t.Helper()
	below := s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) }))
	ways := []struct {
		name string
		*site
	}{{"direct", s}, {"relayed", below}}
	for _, way := range ways {
		gateways = append(gateways, fleetKind{"gateway-" + way.name, func(t *testing.T, group, site string) *plane {
			return way.startGatewayWith(t, group, "", map[string]any{wire.MetadataLabels: map[string]any{"site": site}})
		}})
	}
	for i, binary := range envoys {
		if binary.PerType { // its changes may fail requests
			continue
		}
		for j, prefix := range []string{"", withAgents} {
			for k, way := range ways {
				if i > 0 && k != (i+j)%len(ways) { // only the first Envoy takes both ways
					continue
				}
				name := fmt.Sprintf("%senvoy-%s-%s", prefix, strings.ReplaceAll(binary.Name(), ".", "-"), way.name)
				ofEnvoys = append(ofEnvoys, fleetKind{name, func(t *testing.T, group, site string) *plane {
					return way.startEnvoyAt(t, group, binary, "127.0.0.1", append([]string{"--label", "site=" + site}, envoyFlags...)...)
				}})
			}
		}
	}
	return gateways, ofEnvoys
}

// TestRolloutOutcomes runs a change with each kind of outcome on each kind of fleet, with timed plans and steady load.
func TestRolloutOutcomes(t *testing.T) {
	s := newSite(t, 0)
	gateways, ofEnvoys := s.fleetKinds(t)
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, trialsAtOnce)
	for _, outcome := range []struct { // the longest first
		name string
		run  func(*trial)
	}{
		{"idle-step", (*trial).idleSecondStepWaits},
		{"replacement", (*trial).replacementFinishes},
		{"handshakes", (*trial).failedHandshakesWait},
		{"deleted-route", (*trial).deletedRouteWaits},
		{"guard-removed", (*trial).removedGuardWaits},
		{"guard-added", (*trial).addedGuardWaits},
		{"good", (*trial).goodChangeFinishes},
		{"repair", (*trial).repairFinishes},
		{"limit", (*trial).refusalsRevert},
		{"alone", (*trial).fleetOfOneReverts},
		{"code-good", (*trial).goodCodeFinishes},
		{"code-failing", (*trial).failingCodeReverts},
		{"code-log", (*trial).failingLogCodeWaits},
	} {
		for _, kind := range slices.Concat(ofEnvoys, gateways) {
			if strings.HasPrefix(outcome.name, "code-") && strings.HasPrefix(kind.name, "envoy-") { // code needs an agent
				continue
			}
			slots <- struct{}{}
			running.Go(func() {
				defer func() { <-slots }()
				t.Run(outcome.name+"/"+kind.name, func(t *testing.T) {
					outcome.run(&trial{t: t, site: s, kind: kind, group: kind.name + "-" + outcome.name})
				})
			})
		}
	}
}

func (r *trial) goodChangeFinishes() {
	r.start(2, r.route("old", upstream.Behaviour{}))
	r.load("/", "old", "old")
	r.stage(firstSitePlan, r.route("new", upstream.Behaviour{}))
	r.serves("/", "new", "old")
	r.finishesUnattended()
	r.serves("/", "new", "new")
}

// The repair is far slower than the failures, which must not count for latency.
func (r *trial) repairFinishes() {
	r.start(2, r.route("broken", upstream.Behaviour{Status: http.StatusInternalServerError}))
	r.load("/", "500", "500")
	r.stage("site=0:5s,100%;requests=50", r.route("repaired", upstream.Behaviour{Delay: 70 * time.Millisecond}))
	r.finishesUnattended()
	r.serves("/", "repaired", "repaired")
}

func (r *trial) refusalsRevert() {
	const limit = "limit-count: {count: %d, time_window: 3600, rejected_code: 429}"
	r.start(2, r.route("old", upstream.Behaviour{}, fmt.Sprintf(limit, 1_000_000)))
	r.load("/", "old", "old")
	r.stage(firstSitePlan, r.route("new", upstream.Behaviour{}, fmt.Sprintf(limit, 1)))
	r.ends(musterv1.RolloutState_ROLLOUT_STATE_REVERTED, "gate refused failed")
	r.serves("/", "old", "old")
	r.neverServed(1, "new", "429")
}

func (r *trial) fleetOfOneReverts() {
	r.start(1, r.route("old", upstream.Behaviour{}))
	r.load("/", "old")
	r.stage(firstSitePlan, r.route("broken", upstream.Behaviour{Status: http.StatusInternalServerError}))
	r.ends(musterv1.RolloutState_ROLLOUT_STATE_REVERTED, "gate errors failed…before")
	r.serves("/", "old")
}

// withCode returns a file whose route has a custom plugin. Its phase runs statements from a library, so that only the library changes.
func withCode(route, phase, statements string) string {
	return route + fmt.Sprintf(`custom_plugins:
- {id: check, source: 'return {name = "check", priority = 1500, %s = require("rules").run}'}
- {id: rules, source: 'return {run = function(conf, ctx) %s end}'}
`, phase, statements)
}

const failingCode = "return ctx.var.arg_missing:upper()"

func (r *trial) goodCodeFinishes() {
	route := r.route("old", upstream.Behaviour{}, "check: {}")
	r.start(2, withCode(route, "access", ""))
	r.load("/", "old", "old")
	r.stage(firstSitePlan, withCode(route, "access", "return 202"))
	r.serves("/", "202", "old")
	r.finishesUnattended()
	r.serves("/", "202", "202")
}

func (r *trial) failingCodeReverts() {
	route := r.route("old", upstream.Behaviour{}, "check: {}")
	r.start(2, withCode(route, "access", ""))
	r.load("/", "old", "old")
	r.stage(firstSitePlan, withCode(route, "access", failingCode))
	r.ends(musterv1.RolloutState_ROLLOUT_STATE_REVERTED, "gate errors failed")
	r.serves("/", "old", "old")
	r.neverServed(1, "500")
}

// No response shows an error in the log phase.
func (r *trial) failingLogCodeWaits() {
	route := r.route("old", upstream.Behaviour{}, "check: {}")
	r.start(2, withCode(route, "log", ""))
	r.load("/", "old", "old")
	r.stage(firstSitePlan, withCode(route, "log", failingCode))
	r.waits(0, "lua fails for 1 of 1 data planes in the cohort")
	r.serves("/", "old", "old")
}

// The requests for another host go on, and are enough for the other gates.
func (r *trial) failedHandshakesWait() {
	ssl := sslsNamed(r.t, "secure")
	routes := r.route("old", upstream.Behaviour{}) + fmt.Sprintf("- {id: secure, uri: /secure, upstream: %s}\n", r.upstream("secure", upstream.Behaviour{}))
	r.start(2, routes+ssl)
	r.load("/", "old", "old")
	r.load(securePath, "secure", "secure")
	r.stage(longerPlan, routes+strings.Replace(ssl, "snis:", "ssl_protocols: [TLSv1.3], snis:", 1))
	r.waits(0, "waiting for approval…route secure had…instead of about")
	r.serves(securePath, noResponse, "secure")
	r.approve()
	r.serves(securePath, noResponse, noResponse)
}

// A wider route takes the requests, so that none of them fails.
func (r *trial) deletedRouteWaits() {
	kept := r.route("old", upstream.Behaviour{})
	r.start(2, kept+fmt.Sprintf("- {id: pay, uri: /pay, upstream: %s}\n", r.upstream("pay", upstream.Behaviour{})))
	r.load("/", "old", "old")
	r.load("/pay", "pay", "pay")
	r.stage(longerPlan, kept)
	r.waits(0, "waiting for approval…deletes route pay, which had…successful requests")
	r.serves("/pay", "old", "pay")
	r.approve()
	r.serves("/pay", "old", "old")
}

const keyHolder = "consumers: [{username: jack, credentials: [{name: key, type: key-auth, config: {key: secret}}]}]\n"

func (r *trial) removedGuardWaits() {
	r.start(2, r.route("old", upstream.Behaviour{}, "key-auth: {}")+keyHolder)
	r.load("/?apikey=secret", "old", "old")
	r.load("/", "401", "401")
	r.stage(firstSitePlan, r.route("open", upstream.Behaviour{})+keyHolder)
	r.waitsForGuard()
	r.serves("/", "open", "401")
	r.cli("", "rollout", "abort")
	r.serves("/", "401", "401")
	r.neverServed(1, "open")
}

func (r *trial) addedGuardWaits() {
	r.start(2, r.route("open", upstream.Behaviour{})+keyHolder)
	r.load("/", "open", "open")
	r.stage(firstSitePlan, r.route("guarded", upstream.Behaviour{}, "key-auth: {}")+keyHolder)
	r.waitsForGuard()
	r.serves("/", "401", "open")
	r.approve()
	r.serves("/", "401", "401")
}

// The requests of the first step's data plane must not pass the second step. Those of its own do, which shows that
// they reach the leader with their step.
func (r *trial) idleSecondStepWaits() {
	r.start(3, r.route("old", upstream.Behaviour{}))
	r.send(r.planes[0], "/")
	r.send(r.planes[2], "/")
	r.serves("/", "old", "", "old")
	r.stage("site=0:5s,site=1:5s,100%;requests=50,latency=off", r.route("new", upstream.Behaviour{}))
	r.waits(1, "too little traffic…had 0 requests in the cohort")
	r.serves("/", "new", "", "old")
	r.send(r.planes[1], "/")
	r.ends(musterv1.RolloutState_ROLLOUT_STATE_FINISHED, "step 2 passed")
	r.serves("/", "new", "new", "new")
}

func (r *trial) replacementFinishes() {
	r.start(2, r.route("old", upstream.Behaviour{}))
	r.load("/", "old", "old")
	r.stage("site=0:1h,100%;latency=off", r.route("first", upstream.Behaviour{}))
	r.serves("/", "first", "old")
	replaced := r.id
	r.stage(firstSitePlan, r.route("second", upstream.Behaviour{}))
	if got := r.get(r.id).GetRollout(); got.GetId() == replaced || got.GetReplaces() != replaced {
		r.t.Fatalf("want a replacement of rollout %d, got %v", replaced, got)
	}
	if got := r.get(replaced).GetRollout(); got.GetState() != musterv1.RolloutState_ROLLOUT_STATE_ABORTED {
		r.t.Errorf("the replaced rollout is %v", got)
	}
	r.serves("/", "second", "old")
	r.finishesUnattended()
	r.serves("/", "second", "second")
	r.neverServed(1, "first")
}

// trial is a group of its own with data planes under load, and its rollout.
type trial struct {
	t      *testing.T
	site   *site
	kind   fleetKind
	group  string
	planes []*plane // the label site of each is its index
	id     uint64   // of the rollout

	mu sync.Mutex
	// answers are the names of the backends that responded with 200, and otherwise statuses.
	answers map[target][]string
}

type target struct {
	plane *plane
	path  string
}

// upstream starts a backend, and returns an upstream with it.
func (r *trial) upstream(name string, behaviour upstream.Behaviour) string {
	backend := startBackend(r.t, name)
	if err := backend.Set(behaviour); err != nil {
		r.t.Fatal(err)
	}
	return fmt.Sprintf("{nodes: {%q: 1}}", backend.Addr())
}

// route returns a file that routes all requests to a new backend.
func (r *trial) route(backend string, behaviour upstream.Behaviour, plugins ...string) string {
	return fmt.Sprintf("routes:\n- {id: shop, uri: /*, upstream: %s, plugins: {%s}}\n", r.upstream(backend, behaviour), strings.Join(plugins, ", "))
}

// start creates the group, and returns when n data planes have a configuration.
func (r *trial) start(n int, config string) {
	r.t.Helper()
	r.answers = map[target][]string{}
	r.site.group(r.t, r.group)
	revision, err := r.site.sync(r.t.Context(), r.group, config)
	if err != nil {
		r.t.Fatal(err)
	}
	for i := range n {
		r.planes = append(r.planes, r.kind.start(r.t, r.group, strconv.Itoa(i)))
	}
	if err := eventually(r.t.Context(), verdictTimeout, func() error { return r.site.wait(r.t.Context(), r.group, revision, n) }); err != nil {
		r.t.Fatal(err)
	}
}

func (r *trial) cli(stdin string, args ...string) {
	r.t.Helper()
	if _, err := r.site.CLI(r.t.Context(), stdin, append(args, "-g", r.group)...); err != nil {
		r.t.Fatal(err)
	}
}

// stage starts a rollout of a configuration.
func (r *trial) stage(plan, config string) {
	r.t.Helper()
	r.cli(config, "sync", "-f", "-", "--yes", "--rollout", plan)
	r.id = r.get(0).GetRollout().GetId()
}

// get returns a rollout, or for 0 the newest.
func (r *trial) get(id uint64) *musterv1.GetRolloutResponse {
	r.t.Helper()
	resp, err := r.site.Rollouts.GetRollout(r.t.Context(), &musterv1.GetRolloutRequest{Group: r.group, Id: id})
	if err != nil {
		r.t.Fatal(err)
	}
	return resp
}

func describeRollout(resp *musterv1.GetRolloutResponse) string {
	return fmt.Sprintf("%v\nstatus: %s\ngates: %v", resp.GetRollout(), resp.GetProgress().GetStatus(), resp.GetProgress().GetGates())
}

// await waits until the rollout is as described. It fails at once if the rollout ends otherwise.
func (r *trial) await(want string, is func(*musterv1.Rollout, *musterv1.RolloutProgress) bool) *musterv1.GetRolloutResponse {
	r.t.Helper()
	for deadline := time.Now().Add(verdictTimeout); ; time.Sleep(2100 * time.Millisecond) {
		resp := r.get(r.id)
		if is(resp.GetRollout(), resp.GetProgress()) {
			return resp
		}
		if resp.GetRollout().GetEndedRevision() != 0 || time.Now().After(deadline) {
			r.t.Fatalf("want %s, got %s", want, describeRollout(resp))
		}
	}
}

// ends waits for the end of the rollout, and returns the reason, which must match a pattern of expectOutput.
func (r *trial) ends(state musterv1.RolloutState, pattern string) string {
	r.t.Helper()
	reason := r.await(fmt.Sprint(state, ": ", pattern), func(rollout *musterv1.Rollout, _ *musterv1.RolloutProgress) bool {
		return rollout.GetState() == state && expectOutput(rollout.GetReason(), pattern) == nil
	}).GetRollout().GetReason()
	r.t.Log(reason)
	return reason
}

func (r *trial) finishesUnattended() {
	r.t.Helper()
	if reason := r.ends(musterv1.RolloutState_ROLLOUT_STATE_FINISHED, "passed"); reason != "step 1 passed" {
		r.t.Errorf("the gates did not all pass: %s", reason)
	}
}

// waits returns when a step, counted from 0, has waited for an approval for 5 seconds, with a status.
func (r *trial) waits(step uint32, pattern string) *musterv1.Rollout {
	r.t.Helper()
	var since time.Time
	resp := r.await(fmt.Sprintf("step %d to wait: %s", step+1, pattern), func(rollout *musterv1.Rollout, p *musterv1.RolloutProgress) bool {
		if rollout.GetEndedRevision() != 0 || p.GetStep() != step || !p.GetWaitsForApproval() || expectOutput(p.GetStatus(), pattern) != nil {
			return false
		}
		if since.IsZero() {
			since = time.Now()
		}
		return time.Since(since) > 5*time.Second
	})
	r.t.Log(resp.GetProgress().GetStatus())
	return resp.GetRollout()
}

func (r *trial) waitsForGuard() {
	r.t.Helper()
	if got := r.waits(0, "waiting for approval…after a change of guards"); got.GetHeld() == "" || got.GetDeadline() != nil {
		r.t.Errorf("want a hold without a deadline, got %v", got)
	}
}

// approve approves the first step, which finishes the rollout.
func (r *trial) approve() {
	r.t.Helper()
	r.cli("", "rollout", "approve", fmt.Sprint(r.id))
	r.ends(musterv1.RolloutState_ROLLOUT_STATE_FINISHED, "step 1 was approved although")
}

// load sends requests for a path to all data planes, and returns when they give the answers.
func (r *trial) load(path string, want ...string) {
	r.t.Helper()
	for _, p := range r.planes {
		r.send(p, path)
	}
	r.serves(path, want...)
}

// securePath is requested over TLS 1.2, with a handshake each time.
const securePath = "/secure"

// send sends requests until the test ends. It catches up after a delay, but with one request at a time: more
// connections would only slow a busy machine further.
func (r *trial) send(p *plane, path string) {
	url, transport := "http://"+p.gate.HTTP+path, &http.Transport{}
	if path == securePath {
		url = "https://" + p.gate.HTTPS + path
		transport = &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
			ServerName: "secure.test", RootCAs: authority.Pool(), MaxVersion: tls.VersionTLS12,
		}}
	}
	ctx, client := r.t.Context(), &http.Client{Transport: transport, Timeout: ackTimeout}
	var requests sync.WaitGroup
	r.t.Cleanup(func() {
		requests.Wait()
		client.CloseIdleConnections()
	})
	requests.Go(func() {
		for next := time.Now(); sleep.For(ctx, time.Until(next)); next = next.Add(trialInterval) {
			answer := answerOf(ctx, client, url)
			r.mu.Lock()
			r.answers[target{p, path}] = append(r.answers[target{p, path}], answer)
			r.mu.Unlock()
		}
	})
}

func answerOf(ctx context.Context, client *http.Client, url string) string {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err.Error()
	}
	if req.URL.Path == securePath {
		req.Host = "secure.test"
	}
	resp, err := client.Do(req)
	if err != nil {
		return noResponse
	}
	defer resp.Body.Close()
	var echo upstream.Echo
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || json.Unmarshal(body, &echo) != nil {
		return strconv.Itoa(resp.StatusCode)
	}
	return echo.From
}

// serves waits until the last answers of the data planes to a path are as given; empty for one without requests.
func (r *trial) serves(path string, want ...string) {
	r.t.Helper()
	if err := eventually(r.t.Context(), verdictTimeout, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		got := make([]string, len(r.planes))
		for i, p := range r.planes {
			if answers := r.answers[target{p, path}]; len(answers) > 0 {
				got[i] = answers[len(answers)-1]
			}
		}
		return unless(slices.Equal(got, want), fmt.Sprintf("the data planes answer %s with %q, want %q", path, got, want))
	}); err != nil {
		r.t.Fatalf("%v; the rollout: %s", err, describeRollout(r.get(0)))
	}
}

// neverServed checks that a data plane has given none of some answers.
func (r *trial) neverServed(index int, unwanted ...string) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	for to, answers := range r.answers {
		for _, answer := range unwanted {
			if to.plane == r.planes[index] && slices.Contains(answers, answer) {
				r.t.Errorf("%s, outside the cohort, answered %s with %s", to.plane.id, to.path, answer)
			}
		}
	}
}

// The volume gate compares rates, so each report of an Envoy must state one flush interval, also after idle ones.
func TestRolloutTraffic_EnvoyReportsCoverOneFlush(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup
	defer running.Wait()
	for flag, flush := range map[string]time.Duration{"0s": 5 * time.Second, "2s": 2 * time.Second, "9s": 9 * time.Second} {
		s := newSite(t, 0)
		_, kinds := s.fleetKinds(t, "--stats-flush-interval", flag)
		for _, kind := range kinds {
			running.Go(func() {
				t.Run(fmt.Sprint(flush, "/", kind.name), func(t *testing.T) {
					(&trial{t: t, site: s, kind: kind, group: kind.name}).checkCountedTime(flush)
				})
			})
		}
	}
}

// checkCountedTime sends single requests, with idle flushes before each.
func (r *trial) checkCountedTime(flush time.Duration) {
	r.start(1, r.route("old", upstream.Behaviour{}))
	r.stage("100%:approve", r.route("new", upstream.Behaviour{}))
	r.await("the acknowledgement", func(_ *musterv1.Rollout, p *musterv1.RolloutProgress) bool { return p.GetAcked() == 1 })
	var before time.Duration
	for sent := uint64(1); sent <= 2; sent++ {
		time.Sleep(max(2*flush, 7*time.Second)) // the reports of the first 6 seconds are dropped
		if err := r.planes[0].answeredBy(r.t.Context(), "shop.test/", "new"); err != nil {
			r.t.Fatal(err)
		}
		var counted time.Duration
		r.await(fmt.Sprint(sent, " requests in the chart"), func(_ *musterv1.Rollout, p *musterv1.RolloutProgress) bool {
			var requests, micros uint64
			for _, point := range p.GetPoints() {
				requests, micros = requests+point.GetCohort().GetRequests(), micros+point.GetCohort().GetCountedMicros()
			}
			counted = time.Duration(micros) * time.Microsecond
			return requests == sent
		})
		got := counted - before
		r.t.Logf("the report of request %d covers %v", sent, got)
		if (got - flush).Abs() > 1900*time.Millisecond { // a busy machine delays flushes
			r.t.Errorf("want about %v", flush)
		}
		before = counted
	}
}
