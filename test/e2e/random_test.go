package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/internal/model"
	"github.com/musterhq/muster/test/e2e/internal/random"
)

var (
	randomSeed    = flag.Uint64("random.seed", testseed.Value(), "the seed of the first random configuration")
	randomConfigs = flag.Int("random.configs", 12, "the number of random configurations")
)

// TestBehaviour_Random gives all data planes random configurations and requests. They must treat each
// request alike, and none may admit one that the model of APISIX refuses.
func TestBehaviour_Random(t *testing.T) {
	t.Parallel()
	l := newLab(t, func(s *site, group string) []*plane { return s.planes(t, group) })
	unused := random.Plugins()
	for i := range uint64(*randomConfigs) {
		seed := *randomSeed + i
		r := rand.New(rand.NewPCG(seed, 0))
		config := l.accepted(t, random.Config(r, random.Plugins()))
		unused = slices.DeleteFunc(unused, func(plugin string) bool { return random.WithoutPlugin(config, plugin) != config })
		l.apply(t, config)
		if findings := l.examine(t, r, config); len(findings) > 0 {
			t.Errorf("-random.seed %d: %d findings:\n%s\n%s", seed, len(findings), strings.Join(findings, "\n"), config)
		}
	}
	t.Logf("%d requests, of which the gateway admitted %d", l.sent, l.admitted)
	// With a seed other than the fixed one, a plugin may be left out by chance.
	if *randomConfigs >= 10 && (*randomSeed == 1 && len(unused) > 0 || l.admitted < l.sent/10) {
		t.Errorf("the test shows little: few requests were admitted, or no accepted configuration had %v", unused)
	}
}

// The gateway gets a configuration without a guard, as if the compiler had lost it.
func TestBehaviour_RandomNoticesALostGuard(t *testing.T) {
	t.Parallel()
	l := newLab(t, func(s *site, group string) []*plane { return []*plane{s.startGateway(t, group)} })
	r := rand.New(rand.NewPCG(1, 0))
	config := l.accepted(t, random.Config(r, []string{"key-auth", "ua-restriction"}))
	l.apply(t, random.WithoutPlugin(config, "ua-restriction"))
	if findings := strings.Join(l.examine(t, r, config), "\n"); !strings.Contains(findings, "in APISIX ua-restriction responds") {
		t.Errorf("the findings do not name the guard:\n%s\n%s", findings, config)
	}
}

// lab is a group whose data planes get one random configuration after another.
type lab struct {
	testGroup
	world *behaviour.World
	// sent counts requests, and admitted those that the last data plane sent upstream.
	sent, admitted int
}

func newLab(t *testing.T, start func(s *site, group string) []*plane) *lab {
	t.Helper()
	testmode.NeedLoopback(t, "127.9.0.1")
	l := &lab{testGroup: testGroup{site: newSiteHere(t), id: withAgents + "random"}}
	l.site.group(t, l.id)
	l.planes = start(l.site, l.id)
	l.world, _ = newWorld(t, &behaviour.Case{Configs: map[string]string{behaviour.FirstConfig: "# " + random.Placeholders}})
	return l
}

func (l *lab) expand(t *testing.T, text string) string {
	t.Helper()
	expanded, err := l.world.Expand(text)
	if err != nil {
		t.Fatal(err)
	}
	return expanded
}

// hiddenKeyWarning is lint's warning of the one documented difference by which muster admits a request that the model refuses.
const hiddenKeyWarning = "APISIX has removed it by then"

// accepted returns a configuration without the lines that muster refuses, or that get hiddenKeyWarning.
func (l *lab) accepted(t *testing.T, config string) string {
	t.Helper()
	for {
		out, lintErr := l.site.CLI(t.Context(), l.expand(t, config), "lint", "-", "-o", "json")
		if lintErr == nil && !strings.Contains(out, hiddenKeyWarning) {
			return config
		}
		var problems []struct {
			Line    int
			Warning bool
			Message string
		}
		if err := json.Unmarshal([]byte(out), &problems); err != nil {
			t.Fatalf("%v: %v", lintErr, err)
		}
		var refused []int
		for _, p := range problems {
			if !p.Warning || strings.Contains(p.Message, hiddenKeyWarning) {
				refused = append(refused, p.Line)
			}
		}
		rest := random.Without(config, refused)
		if rest == config {
			t.Fatalf("the problems name no plugin or condition:\n%s\n%s", out, config)
		}
		config = rest
	}
}

func (l *lab) apply(t *testing.T, config string) {
	t.Helper()
	if err := l.testGroup.apply(t.Context(), l.expand(t, config)); err != nil {
		t.Fatalf("%v\n%s", err, config)
	}
}

func (l *lab) stepOf(t *testing.T, request model.Request) behaviour.Step {
	t.Helper()
	step := behaviour.Step{
		Send: request.Method + " http://" + request.Host + request.Target, Client: request.Client, Body: request.Body, Headers: map[string]behaviour.Values{},
	}
	for name, value := range request.Header {
		step.Headers[name] = behaviour.Values{l.expand(t, value)} // one token for all data planes
	}
	return step
}

// examine sends requests to each data plane, and returns where one departs from the model of a
// configuration or from the other data planes, with one request for each finding.
func (l *lab) examine(t *testing.T, r *rand.Rand, config string) (findings []string) {
	t.Helper()
	m, err := model.Parse(config)
	if err != nil {
		t.Fatalf("%v\n%s", err, config)
	}
	judges := make([]*model.Judge, len(l.planes))
	for i := range judges {
		judges[i] = m.NewJudge()
	}
	for _, request := range random.Requests(r, m) {
		step := l.stepOf(t, request)
		found := func(format string, args ...any) {
			what := fmt.Sprintf(format, args...)
			if !slices.ContainsFunc(findings, func(f string) bool { return strings.HasPrefix(f, what) }) {
				findings = append(findings, fmt.Sprintf("%s\n\t%+v", what, request))
			}
		}
		l.sent++
		var previous behaviour.Outcome
		for i, p := range l.planes {
			outcome := l.world.Observe(t.Context(), p.gate, step)
			backend, seen, err := outcome.Admitted()
			if err != nil {
				found("%s does not respond: %v", p.name, err)
			}
			if backend != "" {
				if err := judges[i].Admitted(request, backend, seen); err != nil {
					found("%s sends to %s: %v", p.name, backend, err)
				}
				if i == len(l.planes)-1 {
					l.admitted++
				}
			}
			if i > 0 {
				if err := previous.Compare(outcome); err != nil {
					found("%s and %s disagree on the route %s: %v", l.planes[i-1].name, p.name, m.Decide(request)[0].Route, err)
				}
			}
			previous = outcome
		}
	}
	return findings
}
