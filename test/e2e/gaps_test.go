package e2e

import (
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/wire"
)

var gapPairs = flag.Int("gaps.pairs", 12, "how many random pairs of revisions TestBehaviour_NoGapBetweenRevisions tries on each Envoy")

// absent is the value of an object that a guardedGroup lacks.
const absent = "-"

// guardedGroup has the fields of each object of a small group. An object that it does not list has no plugins.
type guardedGroup map[string]string

const (
	withKeys    = "key-auth: {}"
	onlyAnn     = withKeys + ", consumer-restriction: {whitelist: [ann]}"
	onlyBob     = withKeys + ", consumer-restriction: {whitelist: [bob]}"
	bothNames   = withKeys + ", consumer-restriction: {whitelist: [ann, bob]}"
	onlyGold    = withKeys + ", consumer-restriction: {type: consumer_group_id, whitelist: [gold]}"
	onlySilver  = withKeys + ", consumer-restriction: {type: consumer_group_id, whitelist: [silver]}"
	noRed       = "ua-restriction: {denylist: [red]}"
	noBlue      = "ua-restriction: {denylist: [blue]}"
	needsSquare = "request-validation: {header_schema: {required: [x-square]}}" // the agent runs these two
	needsRound  = "request-validation: {header_schema: {required: [x-round]}}"
)

func (g guardedGroup) file(node string) string {
	lists := map[string][]string{"consumer_groups": {"{id: gold, plugins: {}}", "{id: silver, plugins: {}}"}}
	add := func(list, name, format string, args ...any) {
		if g[name] != absent {
			lists[list] = append(lists[list], fmt.Sprintf(format, args...))
		}
	}
	for name, match := range map[string]string{"shop": "host: shop.test, uri: /*, priority: 1", "admin": "host: shop.test, uri: /admin/*", "any": "uri: /admin/*"} {
		add("routes", name, "{id: %s, %s, upstream: {nodes: {%q: 1}}, plugins: {%s}}", name, match, node, g[name])
	}
	for _, name := range []string{"ann", "bob"} {
		group, own, _ := strings.Cut(g[name], ";")
		add("consumers", name, "{username: %s, group_id: %q, plugins: {key-auth: {key: key-of-%[1]s}, %[3]s}}", name, group, own)
	}
	if g["global"] != "" {
		add("global_rules", "global", "{id: all, plugins: {%s}}", g["global"])
	}
	var file strings.Builder
	for _, list := range []string{"routes", "consumers", "consumer_groups", "global_rules"} {
		fmt.Fprintf(&file, "%s: [%s]\n", list, strings.Join(lists[list], ", "))
	}
	return file.String()
}

// changed returns a copy in which two or three objects are random.
func (g guardedGroup) changed(rnd *rand.Rand, agent bool) guardedGroup {
	global := []string{"", withKeys, onlyAnn, onlyBob, noRed, noBlue}
	route := append([]string{absent, onlyGold, onlySilver, withKeys + ", " + noRed}, global...)
	if agent {
		global = append(global, needsSquare, needsRound)
		route = append(route, needsSquare+", "+noRed, needsRound+", "+noBlue)
	}
	consumer := []string{absent, "", "gold", "silver", "gold;" + noRed, "silver;" + noBlue}
	values := map[string][]string{"global": global, "shop": route, "admin": route, "any": route, "ann": consumer, "bob": consumer}
	names, next := slices.Sorted(maps.Keys(values)), maps.Clone(g)
	for _, i := range rnd.Perm(len(names))[:2+rnd.IntN(2)] {
		next[names[i]] = values[names[i]][rnd.IntN(len(values[names[i]]))]
	}
	return next
}

// gapPair is a change of a group. Unless it is lossless, requests that both revisions admit may be refused for a moment.
type gapPair struct {
	name            string
	from, to        guardedGroup
	lossless, agent bool
}

func knownGapPairs() []gapPair {
	return []gapPair{
		{name: "a guard moves to the routes", from: guardedGroup{"global": withKeys}, to: guardedGroup{"shop": withKeys, "admin": withKeys, "any": withKeys}},
		{name: "a key comes with its restriction", from: guardedGroup{"shop": withKeys, "bob": absent}, to: guardedGroup{"shop": onlyAnn}, lossless: true},
		{name: "a key comes with its permission", from: guardedGroup{"shop": onlyAnn, "bob": absent}, to: guardedGroup{"shop": bothNames}, lossless: true},
		{name: "a key comes with a global restriction", from: guardedGroup{"global": withKeys, "bob": absent}, to: guardedGroup{"global": onlyAnn}, lossless: true},
		{name: "a consumer and a route trade groups", from: guardedGroup{"shop": onlyGold, "ann": "silver"}, to: guardedGroup{"shop": onlySilver, "ann": "gold"}},
		{name: "a guard moves to a wider route", from: guardedGroup{"admin": noRed}, to: guardedGroup{"admin": absent, "shop": noRed}, lossless: true},
		{name: "one guard in the agent changes", from: guardedGroup{"shop": needsSquare}, to: guardedGroup{"shop": needsRound}, lossless: true, agent: true},
		{name: "guards in the agent and in Envoy change", from: guardedGroup{"shop": needsSquare + ", " + noRed}, to: guardedGroup{"shop": needsRound + ", " + noBlue}, agent: true},
	}
}

// gapRequests lists the requests that tell the guards of a guardedGroup apart: the host, path, key, User-Agent and one more header.
func gapRequests() (requests [][5]string) {
	for _, target := range [][2]string{{"shop.test", "/x"}, {"shop.test", "/admin/x"}, {"other.test", "/admin/x"}} {
		for _, key := range []string{"no-such-key", "key-of-ann", "key-of-bob"} {
			for _, colour := range []string{"red", "blue"} {
				requests = append(requests, [5]string{target[0], target[1], key, colour, "x-square"}, [5]string{target[0], target[1], key, colour, "x-round"})
			}
		}
	}
	return requests
}

// verdicts records which requests a data plane has admitted and refused.
type verdicts struct {
	client *http.Client
	addr   string

	mu                sync.Mutex
	admitted, refused map[[5]string]bool
}

// probe sends each request once.
func (v *verdicts) probe(ctx context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, r := range gapRequests() {
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+v.addr+r[1], nil)
		req.Host, req.Header = r[0], http.Header{"Apikey": {r[2]}, "User-Agent": {r[3]}, r[4]: {"1"}}
		resp, err := v.client.Do(req)
		if err != nil { // before the first listener
			continue
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			v.admitted[r] = true
		} else {
			v.refused[r] = true
		}
	}
}

// take returns the verdicts since the last call.
func (v *verdicts) take() (admitted, refused map[[5]string]bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	admitted, refused = v.admitted, v.refused
	v.admitted, v.refused = map[[5]string]bool{}, map[[5]string]bool{}
	return admitted, refused
}

// gapLab is an Envoy behind an xdsLink, which probes it after each response.
type gapLab struct {
	*site
	t     *testing.T
	node  string
	plane *plane
	link  *xdsLink
	seen  *verdicts
	// responses are those of the last move.
	responses []string
}

const gapGroup = "gaps"

// move syncs a revision, and returns the requests that Envoy admitted and refused on its way there, and those that the revision admits.
func (l *gapLab) move(to guardedGroup, fault linkFault) (admitted, refused, settled map[[5]string]bool) {
	l.t.Helper()
	ctx := l.t.Context()
	l.link.inject(fault)
	revision, err := l.sync(ctx, gapGroup, to.file(l.node))
	if err != nil {
		l.t.Fatalf("%v\n%s", err, to.file(l.node))
	}
	l.link.reconnect()
	if err := eventually(ctx, ackTimeout, func() error { return l.wait(ctx, gapGroup, revision, 1) }); err != nil {
		l.t.Fatalf("with %+v: %v", fault, err)
	}
	l.responses = l.link.finish()
	if err := l.plane.settled(ctx); err != nil {
		l.t.Fatal(err)
	}
	admitted, refused = l.seen.take()
	l.seen.probe(ctx)
	settled, _ = l.seen.take()
	return admitted, refused, settled
}

// check moves from a revision that admits the requests before, and returns those of the next.
func (l *gapLab) check(pair gapPair, before map[[5]string]bool, fault linkFault) map[[5]string]bool {
	l.t.Helper()
	admitted, refused, after := l.move(pair.to, fault)
	for _, r := range gapRequests() {
		opened := admitted[r] && !before[r] && !after[r]
		lost := refused[r] && before[r] && after[r] && pair.lossless && fault == linkFault{}
		if opened || lost {
			l.t.Errorf("%s, with %+v: both revisions agree on %q, and in between it was admitted: %t\nfrom %q\nto %q\n%s",
				pair.name, fault, r, opened, pair.from, pair.to, strings.Join(l.responses, "\n"))
			break
		}
	}
	return after
}

func TestBehaviour_NoGapBetweenRevisions(t *testing.T) {
	t.Parallel()
	faults := []linkFault{
		{}, {away: true}, {cutAfter: 1}, {cutAfter: 2}, {cutAfter: 3},
		{refuse: wire.VirtualHostType}, {refuse: wire.RouteConfigurationType}, {refuse: wire.ExtensionConfigType},
	}
	for _, binary := range envoys {
		for _, agent := range []bool{false, true} {
			if binary.PerType {
				continue
			}
			t.Run(fmt.Sprintf("%s/agent=%t", binary.Name(), agent), func(t *testing.T) {
				t.Parallel()
				seen := &verdicts{client: &http.Client{Transport: &http.Transport{}, Timeout: 10 * time.Second}}
				t.Cleanup(seen.client.CloseIdleConnections)
				seen.take()
				node := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
				t.Cleanup(node.Close)
				l := &gapLab{site: newSiteHere(t), t: t, node: node.Listener.Addr().String(), seen: seen}
				l.group(t, gapGroup)
				l.agents, l.interpose = agent, func(server string) string {
					l.link = startLink(t, server, seen.probe)
					return l.link.addr
				}
				l.plane = l.startEnvoyAt(t, gapGroup, binary, "127.0.0.1")
				seen.mu.Lock()
				seen.addr = l.plane.gate.HTTP
				seen.mu.Unlock()

				rnd := rand.New(rand.NewPCG(testseed.Value(), 0))
				for _, pair := range slices.DeleteFunc(knownGapPairs(), func(p gapPair) bool { return p.agent && !agent }) {
					_, _, before := l.move(pair.from, linkFault{})
					after := l.check(pair, before, linkFault{})
					back := gapPair{name: pair.name + ", and back", from: pair.to, to: pair.from}
					before = l.check(back, after, faults[rnd.IntN(len(faults))])
					l.check(pair, before, faults[1+rnd.IntN(len(faults)-1)])
				}
				at := guardedGroup{"shop": withKeys, "admin": onlyAnn}
				_, _, admits := l.move(at, linkFault{})
				for i := range *gapPairs {
					pair := gapPair{name: fmt.Sprint("pair ", i), from: at, to: at.changed(rnd, agent)}
					admits, at = l.check(pair, admits, faults[rnd.IntN(len(faults))]), pair.to
				}
			})
		}
	}
}
