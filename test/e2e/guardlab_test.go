package e2e

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/internal/model"
	"github.com/musterhq/muster/test/e2e/internal/random"
	"github.com/musterhq/muster/test/e2e/upstream"
)

const (
	// requestPoolSize is large enough that some request has the credentials of one plugin and lacks those of another.
	requestPoolSize = 150
	requestsPerPair = 5
	// overLimit is a number of concurrent requests that each limit under test refuses.
	overLimit = 3

	trialGroup        = "trial"
	collectorMetadata = `plugin_metadata: {opentelemetry: {collector: {address: "127.0.0.1:$collector"}}}`
)

// pairLab finds out which requests a plugin refuses alone, and sends them to pairs of plugins. It needs no knowledge of a plugin
// but its configuration.
type pairLab struct {
	*lab
	random   *rand.Rand
	requests []model.Request
	// forwarded has the result of send for each setup and each of the requests.
	forwarded map[pluginSetup][]*model.Request
	hosts     int

	upstreamPort string
	arrivals     chan heldRequest
}

// heldRequest is a request at the upstream, which responds when release is closed.
type heldRequest struct {
	method  string
	header  map[string]string
	release chan struct{}
}

func newPairLab(t *testing.T, r *rand.Rand) *pairLab {
	t.Helper()
	l := &pairLab{random: r, forwarded: map[pluginSetup][]*model.Request{}, arrivals: make(chan heldRequest)}
	l.lab = newLab(t, func(s *site, group string) []*plane { return s.planes(t, group) })
	guarded, err := upstream.Start(upstream.Config{Name: "guarded", Handler: http.HandlerFunc(l.holdRequest)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(guarded.Close)
	_, l.upstreamPort, _ = net.SplitHostPort(guarded.Addr())
	for name, body := range map[string]string{"b": `[{"rsname": "orders"}]`, "c": `{"result": {"allow": true}}`} { // see everything.yaml
		if err := l.world.Backend(name).Set(upstream.Behaviour{Body: body}); err != nil {
			t.Fatal(err)
		}
	}
	l.site.group(t, trialGroup)
	if _, err := l.site.sync(t.Context(), trialGroup, l.expand(t, collectorMetadata)); err != nil {
		t.Fatal(err)
	}
	for range requestPoolSize {
		l.requests = append(l.requests, random.Request(r))
	}
	return l
}

func (l *pairLab) holdRequest(w http.ResponseWriter, r *http.Request) {
	held := heldRequest{r.Method, map[string]string{}, make(chan struct{})}
	for name, values := range r.Header {
		held.header[strings.ToLower(name)] = values[0]
	}
	delete(held.header, "content-length") // a client that repeats the request sets its own
	select {
	case l.arrivals <- held:
		<-held.release
		w.Header().Set("X-Backend", "guarded")
	case <-r.Context().Done():
	}
}

// configOf returns a configuration with a new host for each setup. All setups must have the same shared part.
func (l *pairLab) configOf(setups ...pluginSetup) (config string, hosts []string) {
	parts := []string{setups[0].sharedObjects(), "services:"}
	for _, s := range setups {
		l.hosts++
		host := fmt.Sprintf("h%d.test", l.hosts)
		hosts = append(hosts, host)
		parts = append(parts, s.service(host))
	}
	return strings.ReplaceAll(strings.Join(parts, ""), guardedPort, l.upstreamPort), hosts
}

// serve returns the host of each setup when all data planes serve them.
func (l *pairLab) serve(t *testing.T, setups ...pluginSetup) []string {
	t.Helper()
	config, hosts := l.configOf(setups...)
	l.apply(t, collectorMetadata+config)
	return hosts
}

// accepts reports whether a setup can be written.
func (l *pairLab) accepts(t *testing.T, s pluginSetup) bool {
	t.Helper()
	config, _ := l.configOf(s)
	file, problems := resource.DecodeFile("pair.yaml", []byte(l.expand(t, config)))
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		return false
	}
	req := &musterv1.CommitRequest{Group: trialGroup, DryRun: true}
	for _, r := range file.Resources {
		req.Changes = append(req.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	_, err := l.site.Admin.Commit(t.Context(), req)
	if err != nil && status.Code(err) != codes.InvalidArgument {
		t.Fatalf("%v\n%s", err, config)
	}
	return err == nil
}

// send returns the request with the method and headers that the upstream got, or nil if it is refused. A response from a
// cache is no refusal. A limit counts as refusing unless overLimit copies of the request are at the upstream at once.
func (l *pairLab) send(t *testing.T, p *plane, host string, request model.Request, limit bool) *model.Request {
	t.Helper()
	request.Host = host
	step := l.stepOf(t, request)
	var sending sync.WaitGroup
	defer sending.Wait()
	for range overLimit {
		outcomes := make(chan behaviour.Outcome, 1)
		sending.Go(func() { outcomes <- l.world.Observe(t.Context(), p.gate, step) })
		select {
		case held := <-l.arrivals:
			defer close(held.release)
			request.Method, request.Header = held.method, held.header
			if !limit {
				return &request
			}
		case outcome := <-outcomes:
			backend, _, err := outcome.Admitted()
			if err != nil {
				t.Errorf("%s does not respond to %+v: %v", p.name, request, err)
			}
			if backend != "guarded" || limit {
				return nil
			}
			return &request
		}
	}
	return &request
}

// forwardedBy asks the embedded gateway, once for each setup. TestBehaviour_Random shows that Envoy agrees.
func (l *pairLab) forwardedBy(t *testing.T, s pluginSetup, limit bool) []*model.Request {
	t.Helper()
	if l.forwarded[s] == nil {
		host := l.serve(t, s)[0]
		for _, request := range l.requests {
			l.forwarded[s] = append(l.forwarded[s], l.send(t, l.planes[len(l.planes)-1], host, request, limit))
		}
	}
	return l.forwarded[s]
}

func (l *pairLab) forwardedAlone(t *testing.T, p placedPlugin) []*model.Request {
	t.Helper()
	return l.forwardedBy(t, p.alone(), p.isLimit())
}

// refusedAlone returns the indexes of the requests that only the guard keeps from the upstream.
func (l *pairLab) refusedAlone(t *testing.T, guard placedPlugin) (refused []int) {
	t.Helper()
	var unguarded pluginSetup
	if guard.needsConsumer() {
		unguarded = keyAuthSetup()
	}
	with := l.forwardedAlone(t, guard)
	for i, without := range l.forwardedBy(t, unguarded, false) {
		if without != nil && with[i] == nil {
			refused = append(refused, i)
		}
	}
	return refused
}

// refusingConfigs returns those configurations of a guard that refuse some request.
func (l *pairLab) refusingConfigs(t *testing.T, configs []placedPlugin) []placedPlugin {
	t.Helper()
	refusing := slices.DeleteFunc(slices.Clone(configs), func(p placedPlugin) bool { return len(l.refusedAlone(t, p)) == 0 })
	if len(refusing) == 0 {
		t.Fatalf("%s refuses no request: add a configuration or a header to internal/random", configs[0].name)
	}
	return refusing
}

// pairTrial is a pair with the indexes of requests that its guard refuses alone.
type pairTrial struct {
	pair     pluginPair
	requests []int
}

// trialOf prefers requests that the other plugin admits, because its own refusal would hide a lost guard.
func (l *pairLab) trialOf(t *testing.T, pair pluginPair) pairTrial {
	t.Helper()
	passesOther := l.forwardedAlone(t, pair.other)
	var preferred, rest []int
	for _, i := range sampleOf(l.random, l.refusedAlone(t, pair.guard), requestPoolSize) {
		if passesOther[i] != nil {
			preferred = append(preferred, i)
		} else {
			rest = append(rest, i)
		}
	}
	all := slices.Concat(preferred, rest)
	return pairTrial{pair, all[:min(len(all), requestsPerPair)]}
}

// guardBypass is a request that a pair admits and that its guard refuses alone.
type guardBypass struct {
	pair    pluginPair
	plane   *plane
	request int // its index
}

// findBypasses returns at most one for each pair and data plane. Pairs with the same global rules and consumers are served together.
func (l *pairLab) findBypasses(t *testing.T, pairs []pluginPair) (found []guardBypass) {
	t.Helper()
	var order []pluginSetup
	batches := map[pluginSetup][]pairTrial{}
	for _, pair := range pairs {
		shared := pair.setup().shared()
		if batches[shared] == nil {
			order = append(order, shared)
		}
		batches[shared] = append(batches[shared], l.trialOf(t, pair))
	}
	for _, shared := range order {
		for batch := range slices.Chunk(batches[shared], 50) {
			found = append(found, l.runTrials(t, batch)...)
		}
	}
	return found
}

func (l *pairLab) runTrials(t *testing.T, trials []pairTrial) (found []guardBypass) {
	t.Helper()
	var setups []pluginSetup
	for _, trial := range trials {
		setups = append(setups, trial.pair.setup())
	}
	for i, host := range l.serve(t, setups...) {
		pair := trials[i].pair
		for _, p := range l.planes {
			if pair.other.name == "proxy-cache" {
				for _, request := range l.requests { // the admitted ones fill the cache
					l.send(t, p, host, request, false)
				}
			}
			for _, request := range trials[i].requests {
				if l.send(t, p, host, l.requests[request], pair.guard.isLimit()) != nil {
					found = append(found, guardBypass{pair, p, request})
					break
				}
			}
		}
	}
	return found
}
