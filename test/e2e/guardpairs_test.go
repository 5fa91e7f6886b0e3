package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/test/e2e/internal/random"
)

// TestBehaviour_GuardPairs puts each guard and limit of the catalog beside each plugin, in each pair of places. A request that
// the guard refuses alone must still be refused, unless the write is refused or exceptionFor has a reason.
// Without the tag e2e it takes a sample.
func TestBehaviour_GuardPairs(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(testseed.Value(), 0))
	l := newPairLab(t, r)
	configs := pluginConfigs(t)
	var pairs []pluginPair
	for _, names := range pluginPairings(r) {
		guards := l.refusingConfigs(t, configs[names[0]])
		pairs = append(pairs, placedPairs(r, guards, configs[names[1]])...)
	}
	accepted := slices.DeleteFunc(slices.Clone(pairs), func(p pluginPair) bool { return !l.accepts(t, p.setup()) })
	excused := map[string]int{}
	for _, b := range l.findBypasses(t, accepted) {
		if reason := l.exceptionFor(t, b); reason != "" {
			excused[reason]++
		} else {
			t.Errorf("%s: %s is lifted by %s, for %+v", b.plane.name, b.pair.guard, b.pair.other, l.requests[b.request])
		}
	}
	t.Logf("%d pairs, of which the server accepts %d; exceptions: %v", len(pairs), len(accepted), excused)
	if len(accepted) < len(pairs)/10 {
		t.Error("the test shows little: the server refuses nearly all pairs")
	}
}

// pluginPairings returns the names of a guard and of another plugin, for each pair to test.
func pluginPairings(r *rand.Rand) (pairings [][2]string) {
	const sampleSize = 4
	var rest [][2]string
	for _, guard := range guardNames() {
		for _, other := range catalog.Plugins() {
			switch names := [2]string{guard, other.Name}; {
			case !other.Present():
			case exhaustive, names == [2]string{"key-auth", "basic-auth"}: // these share all their filters
				pairings = append(pairings, names)
			default:
				rest = append(rest, names)
			}
		}
	}
	return append(pairings, sampleOf(r, rest, sampleSize)...)
}

// guardNames returns the plugins that exist to refuse requests.
func guardNames() []string {
	names := []string{"client-control"} // limits bodies, for which the catalog has no trait
	for _, p := range catalog.Plugins() {
		if p.Present() && p.Is(catalog.Guard|catalog.Limits) {
			names = append(names, p.Name)
		}
	}
	return names
}

// sampleOf returns at most n elements, in random order.
func sampleOf[T any](r *rand.Rand, all []T, n int) []T {
	all = slices.Clone(all)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(n, len(all))]
}

// placedPairs puts two plugins into each pair of places. Each pair of places gets one combination of their configurations.
// If both plugins authenticate, it gets each configuration of the other one, because some admit anonymous callers.
func placedPairs(r *rand.Rand, guards, others []placedPlugin) (pairs []pluginPair) {
	configs := 1
	if guards[0].is(catalog.Authenticates) && others[0].is(catalog.Authenticates) {
		configs = len(others)
	}
	for _, places := range placePairs() {
		if places[0] == places[1] && guards[0].name == others[0].name {
			continue
		}
		for _, other := range sampleOf(r, others, configs) {
			guard := guards[r.IntN(len(guards))]
			pairs = append(pairs, pluginPair{guard.at(places[0]), other.at(places[1])})
		}
	}
	return pairs
}

func placePairs() [][2]pluginPlace {
	pairs := [][2]pluginPlace{{inFirstRule, inSecondRule}, {inSecondRule, inFirstRule}}
	places := []pluginPlace{inFirstRule, onService, onRoute, onConsumer}
	for _, a := range places {
		for _, b := range places {
			pairs = append(pairs, [2]pluginPlace{a, b})
		}
	}
	return pairs
}

// pluginConfigs returns the configurations of each plugin, on a route: those of the random tests, and the one in
// everything.yaml, which admits nearly all requests.
func pluginConfigs(t *testing.T) map[string][]placedPlugin {
	t.Helper()
	everything, err := os.ReadFile("testdata/everything.yaml")
	if err != nil {
		t.Fatal(err)
	}
	values := strings.NewReplacer("ROUND", "7", "FLIP", "false", "NODE", "$a", "%N", "0000", ", key-auth: {}", "")
	all := map[string][]placedPlugin{}
	for _, p := range catalog.Plugins() {
		if !p.Present() {
			continue
		}
		line := regexp.MustCompile(fmt.Sprintf(`(?m)\{name: %s,.* plugins: \{%[1]s: (.*)\}\}$`, p.Name)).FindSubmatch(everything)
		if line == nil {
			t.Fatalf("testdata/everything.yaml has no route for %s", p.Name)
		}
		configs := append(random.Configs(p.Name), string(line[1]))
		if p.Name == "limit-conn" { // the other tests must never reach this limit
			configs = append(configs,
				`{conn: 1, burst: 0, default_conn_delay: 0.1, key: remote_addr}`,
				`{conn: 1, burst: 0, default_conn_delay: 0.1, key: server_addr}`)
		}
		for _, config := range configs {
			config = values.Replace(config)
			if p.Name == "traffic-split" {
				config = strings.NewReplacer("$a", guardedPort, "$c", guardedPort).Replace(config)
			}
			all[p.Name] = append(all[p.Name], placedPlugin{p.Name, config, onRoute})
		}
	}
	return all
}
