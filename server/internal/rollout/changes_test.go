package rollout_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var (
	runs      = flag.Int("runs", 1, "how often each simulated change runs with each size of fleet")
	firstSeed = flag.Uint64("first-seed", 0, "the first seed of the simulated changes")
	kinds     = flag.String("kinds", "", "simulate only the changes whose names contain this text")
)

const (
	stopped = musterv1.OfflineReason_OFFLINE_REASON_STOPPED
	crashed = musterv1.OfflineReason_OFFLINE_REASON_LOST

	newBackend   = `upstreams: [{id: backend, nodes: {"10.0.0.9:80": 1}}]`
	newArchive   = `upstreams: [{id: archive, nodes: {"10.0.0.9:80": 1}}]`
	newCiphers   = `ssls: [{id: partners, snis: [partners.test], cert: c, key: k, ssl_protocols: [TLSv1.3]}]`
	newHeader    = `global_rules: {response-rewrite: {headers: {set: {X-Edge: "1"}}}}`
	newLimit     = `routes: [{id: search, uri: /search, upstream_id: backend, plugins: {limit-count: {count: 1, time_window: 1}}}]`
	newCartRoute = `routes: [{id: cart, uri: /shop/cart, upstream_id: backend}]`
	shopForGET   = `routes: [{id: shop, uri: /shop/*, methods: [GET], upstream_id: backend}]`
	database     = `stream_routes: [{id: db, server_port: 5432, upstream: {nodes: {"10.0.0.3:5432": 1}}}]`
	newDatabase  = `stream_routes: [{id: db, server_port: 5432, upstream: {nodes: {"10.0.0.4:5432": 1}}}]`
	logger       = `global_rules: {http-logger: {uri: "http://logs.test:8080"}}`
	newLogger    = `global_rules: {http-logger: {uri: "http://logs.test:8081"}}`
	frontPage    = `routes: [{id: front, uri: /*, upstream_id: backend}]`
)

func edited(route, uri string) string {
	return fmt.Sprintf(`routes: [{id: %s, uri: %q, upstream_id: backend, timeout: {connect: 5, send: 30, read: 30}}]`, route, uri)
}

// onRoutes changes the flows of all routes.
func onRoutes(change func(*flow)) func(flows) {
	return func(all flows) {
		for _, f := range all {
			if f.route != "" {
				change(f)
			}
		}
	}
}

// on changes some flows.
func on(change func(*flow), names ...string) func(flows) {
	return func(all flows) {
		for _, name := range names {
			change(all[name])
		}
	}
}

func failing(share float64) func(*flow) { return func(f *flow) { f.errors += share } }
func unrouted(f *flow)                  { *f = flow{weight: f.weight, denied: 1} }
func crawled(all flows)                 { all["scans"].weight = 0.4 }

// replacing stops each data plane that has had the candidate for some time, and starts one with another id.
func replacing(reason musterv1.OfflineReason, after time.Duration, atOnce int) func(*simulation) {
	return func(s *simulation) {
		canaries := s.canariesFor(after)
		for _, dp := range canaries[:min(atOnce, len(canaries))] {
			dp.leave(reason)
			s.addPlane()
		}
	}
}

func allowing(origins string) string {
	return fmt.Sprintf(`routes: [{id: shop, uri: /shop/*, upstream_id: backend, plugins: {cors: {allow_origins: %q}}}]`, origins)
}

// withOrders makes the flow cart 6% of the requests.
func withOrders(all flows) { all["shop"].weight, all["cart"].weight = 0.28, 0.06 }

// withFrontPage gives the route of frontPage a tenth of the requests, and those that had no route.
func withFrontPage(all flows) { *all["scans"] = flow{route: "front", weight: 0.1} }

// reporting has each data plane report a failing dependency once it has had the candidate for some time.
func reporting(kind string, after time.Duration) func(*simulation) {
	return func(s *simulation) {
		for _, dp := range s.canariesFor(after) {
			dp.FailingDependencies = []*musterv1.FailingDependency{{Kind: kind, Address: "new.test"}}
		}
	}
}

// reportingEverywhere has all data planes report a failing dependency from some time on.
func reportingEverywhere(kind string, from time.Duration) func(*simulation) {
	return func(s *simulation) {
		for _, dp := range s.connected() {
			if s.elapsed() >= from {
				dp.FailingDependencies = []*musterv1.FailingDependency{{Kind: kind, Address: "old.test"}}
			}
		}
	}
}

func badChanges() []scenario {
	shop, pay := edited("shop", "/shop/*"), edited("pay", "/pay")
	return append([]scenario{
		{name: "every request fails", put: newBackend, candidate: onRoutes(failing(1))},
		{name: "one of three nodes is dead", put: newBackend, candidate: onRoutes(failing(0.33))},
		{name: "a tenth of a route fails", put: shop, candidate: on(failing(0.1), "shop", "cart")},
		{name: "a small route fails", put: pay, candidate: on(failing(1), "pay")},
		{name: "a rare route fails", put: edited("reports", "/reports"), candidate: on(failing(1), "reports")},
		{name: "many rare routes fail", put: newArchive, candidate: on(failing(0.3), "archive")},
		{name: "failures begin late", put: shop, after: 30 * time.Second, candidate: on(failing(1), "shop")},
		{name: "a new route fails", put: `routes: [{id: new, uri: /new, upstream_id: backend}]`, candidate: func(all flows) { *all["scans"] = flow{route: "new", weight: 0.02, errors: 1} }},
		{name: "a limit of 1", put: newLimit, candidate: on(func(f *flow) { f.refused = 0.98 }, "search")},
		{name: "a limit that refuses a third", put: newLimit, candidate: on(func(f *flow) { f.refused = 0.33 }, "search")},
		{name: "a body limit refuses payments", put: pay, candidate: on(func(f *flow) { f.refused = 0.6 }, "pay")},
		{name: "a rewrite to a missing path", put: shop, candidate: on(func(f *flow) { f.denied = 1 }, "shop", "cart")},
		{name: "two kinds of refusal", put: shop, candidate: on(func(f *flow) { f.denied, f.refused = f.denied+0.09, 0.09 }, "shop", "cart")},
		{name: "a redirect loop", put: shop, candidate: on(func(f *flow) { f.denied, f.redirected = 0, 1 }, "shop", "cart")},
		{name: "a slow backend", put: newBackend, candidate: onRoutes(func(f *flow) { f.bucket += 5 })},
		{name: "one slow route", put: pay, candidate: on(func(f *flow) { f.bucket += 5 }, "pay")},
		{name: "requests hang", put: shop, candidate: on(func(f *flow) { f.lost = 1 }, "shop", "cart")},
		{name: "a host fails every handshake", put: newCiphers, candidate: on(func(f *flow) { f.lost = 1 }, "partners")},
		{name: "a client CA on the wrong certificate", guard: true, put: `ssls: [{id: partners, snis: [partners.test], cert: c, key: k, client: {ca: x}}]`, candidate: on(func(f *flow) { f.lost = 1 }, "partners")},
		{name: "a deleted certificate", deleted: []string{"ssl/partners"}, candidate: on(func(f *flow) { f.lost = 1 }, "partners")},
		{name: "most clients fail the handshake", put: newCiphers, candidate: onRoutes(func(f *flow) { f.lost = 0.7 })},
		{name: "a listener on the wrong port, with quiet=proceed", put: `listeners: [{id: http, port: 9081}]`, plan: "5%:30s;quiet=proceed", candidate: func(all flows) { clear(all) }},
		{name: "all requests stop when open connections end", put: newCiphers, after: 15 * time.Second, candidate: idle},
		{name: "a host's requests stop late", put: newCiphers, plan: "25%:2m", after: 70 * time.Second, candidate: on(func(f *flow) { f.lost = 1 }, "partners")},
		{name: "half the handshakes fail, with a short hold", put: newCiphers, plan: "25%:5s", after: time.Second, candidate: on(func(f *flow) { f.lost = 1 }, "partners", "shop", "cart")},
		{name: "a busy route is deleted, with a short hold", deleted: []string{"route/pay"}, plan: "25%:5s", after: time.Second, candidate: on(unrouted, "pay")},
		{name: "a busy route is deleted", deleted: []string{"route/pay"}, candidate: on(unrouted, "pay")},
		{name: "a deleted route's requests go to a wider one", deleted: []string{"route/partners"}, candidate: on(func(f *flow) { f.route = "shop" }, "partners")},
		{name: "a mistyped path beside a good change", put: `routes: [{id: pay, uri: /pya, upstream_id: backend}, {id: shop, uri: /shop/*, upstream_id: backend, enable_websocket: true}]`, candidate: on(unrouted, "pay")},
		{name: "a disabled route", put: `routes: [{id: pay, uri: /pay, upstream_id: backend, status: 0}]`, candidate: on(unrouted, "pay")},
		{name: "a new route takes requests and refuses them", put: newCartRoute, candidate: on(func(f *flow) { f.route, f.denied = "cart", 1 }, "cart")},
		{name: "a guard is removed", guard: true, put: edited("api", "/api/*"), candidate: on(func(f *flow) { f.denied = 0 }, "api")},
		{name: "an open route takes guarded requests", guard: true, put: `routes: [{id: open, uri: /api/*, priority: 1, upstream_id: backend}]`, candidate: on(func(f *flow) { f.route, f.denied = "open", 0 }, "api")},
		{name: "a guard on a public route", guard: true, put: `routes: [{id: shop, uri: /shop/*, upstream_id: backend, plugins: {key-auth: {}}}]`, candidate: on(func(f *flow) { f.denied = 1 }, "shop", "cart")},
		{name: "a global rule denies everybody", guard: true, put: `global_rules: {ip-restriction: {whitelist: [10.0.0.1]}}`, candidate: onRoutes(func(f *flow) { f.denied = 1 })},
		{name: "refusals at a site that always had some", put: shop, plan: "site=0:2m", site: crawled, candidate: on(func(f *flow) { f.denied = 0.6 }, "shop", "cart")},
		{name: "a repair that breaks another route", put: newBackend, stable: on(failing(1), "api"), candidate: func(all flows) { all["api"].errors, all["pay"].errors = 0, 1 }},
		{name: "data planes crash", put: newHeader, platform: replacing(crashed, 10*time.Second, 100)},
		{name: "the platform replaces failing data planes", put: newCiphers, platform: replacing(stopped, 20*time.Second, 100)},
		{name: "the platform replaces them one by one", put: newCiphers, platform: func(s *simulation) {
			if s.now.Unix()%15 == 0 {
				replacing(stopped, 10*time.Second, 1)(s)
			}
		}},
		{name: "a route loses a method", put: shopForGET, stable: withOrders, candidate: on(unrouted, "cart")},
		{name: "a route loses a host", given: `routes: [{id: shop, uri: /shop/*, hosts: [a.test, b.test], upstream_id: backend}]`, put: `routes: [{id: shop, uri: /shop/*, hosts: [a.test], upstream_id: backend}]`, stable: withOrders, candidate: on(unrouted, "cart")},
		{name: "a route loses a path", given: `routes: [{id: shop, uris: [/shop/*, /cart], upstream_id: backend}]`, put: shop, stable: withOrders, candidate: on(unrouted, "cart")},
		{name: "a route gets a new id and loses a method", put: strings.Replace(shopForGET, "id: shop", "id: store", 1), deleted: []string{"route/shop"}, stable: withOrders, candidate: func(all flows) {
			all["shop"].route = "store"
			unrouted(all["cart"])
		}},
		{name: "a wider route serves what a route loses", given: frontPage, put: shopForGET, stable: withFrontPage, candidate: on(func(f *flow) { *f = flow{route: "front", weight: 0.12} }, "cart")},
		{name: "a TCP route is deleted", given: database, deleted: []string{"stream_route/db"}},
		{name: "a TCP route gets a dead node beside a good change", given: database, put: newDatabase + "\n" + shop},
		{name: "a logger gets a wrong port", given: logger, put: newLogger, platform: reporting("http-logger", time.Minute)},
		{name: "a logger gets a wrong port, with a short hold", given: logger, put: newLogger, plan: "25%:10s", platform: reporting("http-logger", 65*time.Second)},
		{name: "a logger is deleted", given: logger, deleted: []string{"global_rule/http-logger"}},
		{name: "a CORS origin is dropped", given: allowing("https://a.test,https://b.test"), put: allowing("https://a.test")},
		{name: "a guard is removed while nobody tries it", guard: true, put: edited("api", "/api/*"), stable: on(func(f *flow) { f.denied = 0 }, "api")},
		{name: "retries hide a dead node", put: newBackend, platform: func(s *simulation) {
			for _, dp := range s.canariesFor(5 * time.Second) {
				dp.UpstreamHealth = &musterv1.UpstreamHealth{Down: []*musterv1.DownNode{{Cluster: "backend", Address: "10.0.0.9:80"}}}
			}
		}},
	}, inventedChanges()...)
}

func goodChanges() []scenario {
	shop := edited("shop", "/shop/*")
	return []scenario{
		{name: "a timeout", put: shop},
		{name: "a small route", put: edited("pay", "/pay")},
		{name: "another backend", put: newBackend},
		{name: "a slightly slower backend", put: newBackend, candidate: onRoutes(func(f *flow) { f.bucket++ })},
		{name: "the backend of many rare routes", put: newArchive},
		{name: "a global header", put: newHeader},
		{name: "TLS versions", put: newCiphers},
		{name: "a renamed route", put: `routes: [{id: shop, name: store, uri: /shop/*, upstream_id: backend}]`, candidate: on(func(f *flow) { f.route = "store" }, "shop", "cart")},
		{name: "a route with a new id", put: edited("checkout", "/pay"), deleted: []string{"route/pay"}, candidate: on(func(f *flow) { f.route = "checkout" }, "pay")},
		{name: "a new route without requests", put: edited("new", "/new")},
		{name: "a new route that is called already", put: edited("new", "/new"), candidate: func(all flows) { *all["scans"] = flow{route: "new", weight: 0.02, redirected: 0.5, bucket: 8} }},
		{name: "a new route takes part of another", put: newCartRoute, candidate: on(func(f *flow) { f.route = "cart" }, "cart")},
		{name: "an idle route is deleted", deleted: []string{"route/reports"}, stable: func(all flows) { delete(all, "reports") }},
		{name: "the repair of an outage, which is slower", put: newBackend, stable: on(failing(1), "shop", "cart"), candidate: on(func(f *flow) { f.errors, f.bucket = 0, 7 }, "shop", "cart")},
		{name: "a partial repair", put: shop, stable: on(failing(0.6), "shop", "cart"), candidate: on(failing(-0.4), "shop", "cart")},
		{name: "a limit is raised", put: newLimit, stable: on(func(f *flow) { f.refused = 0.7 }, "search"), candidate: on(func(f *flow) { f.refused = 0 }, "search")},
		{name: "a mistyped path is corrected", put: edited("pay", "/payments"), stable: on(unrouted, "pay"), candidate: on(func(f *flow) { *f = flow{route: "pay", weight: f.weight, refused: 0.04, bucket: 4} }, "pay")},
		{name: "a site with a crawler", put: shop, plan: "site=0:2m", site: crawled},
		{name: "a site that is far from the backend", put: newBackend, plan: "site=0:2m", site: onRoutes(func(f *flow) { f.bucket += 3 })},
		{name: "a site where a route always fails", put: newHeader, plan: "site=0:2m", site: on(failing(0.5), "api")},
		{name: "a later step at a site with a crawler", put: shop, plan: "1%:1m,site=0:1m", site: crawled},
		{name: "a restart at a site where a route always fails", put: shop, plan: "site=0:2m", site: on(failing(0.5), "shop"), platform: func(s *simulation) {
			if s.elapsed() == 40*time.Second {
				replacing(stopped, 0, 1)(s)
			}
		}},
		{name: "a rolling restart", put: shop, platform: func(s *simulation) {
			if old := s.connected()[0]; s.now.Unix()%10 == 0 && 2*len(s.connected()) > len(s.planes) {
				old.leave(stopped)
				s.addPlane()
			}
		}},
		{name: "a scale-in", put: shop, plan: "25%:2m", platform: func(s *simulation) {
			if all := s.connected(); s.now.Unix()%10 == 0 && len(all) > (len(s.planes)+1)/2 {
				all[s.random.IntN(len(all))].leave(stopped)
			}
		}},
		{name: "a new leader", put: shop, platform: func(s *simulation) {
			if s.elapsed() == 100*time.Second {
				s.newLeader()
			}
		}},
		{name: "a guard against a scraper", guard: true, put: `routes: [{id: shop, uri: /shop/*, upstream_id: backend, plugins: {ua-restriction: {denylist: [scraper]}}}]`, candidate: on(func(f *flow) { f.denied += 0.3 }, "shop", "cart")},
		{name: "a guard that refuses nobody", guard: true, put: `global_rules: {ip-restriction: {blacklist: [10.0.0.1]}}`},
		{name: "the labels of an idle route", put: `routes: [{id: reports, uri: /reports, upstream_id: backend, labels: {team: b}}]`, stable: func(all flows) { delete(all, "reports") }},
		{name: "the labels of a TCP route beside a timeout", given: database, put: strings.Replace(database, "id: db", "id: db, labels: {team: b}", 1) + "\n" + shop},
		{name: "a new TCP route on its own port", given: database, put: strings.NewReplacer("db", "cache", "5432", "6379").Replace(database)},
		{name: "a TCP route gets another node", guard: true, given: database, put: newDatabase},
		{name: "a route loses an unused method", put: shopForGET},
		{name: "a route loses an unused method above a wider route", given: frontPage, put: shopForGET, stable: withFrontPage},
		{name: "a logger gets another store", given: logger, put: newLogger},
		{name: "a change while the log store is down", given: logger, put: shop, platform: reportingEverywhere("http-logger", 0)},
		{name: "a node goes down everywhere", put: shop, otherSites: true, platform: func(s *simulation) {
			for _, dp := range s.connected() {
				if s.elapsed() >= 30*time.Second {
					dp.UpstreamHealth = &musterv1.UpstreamHealth{Down: []*musterv1.DownNode{{Cluster: "archive", Address: "10.0.0.2:80"}}}
				}
			}
		}},
		{name: "a route is split by method", put: `routes: [{id: shop, uri: /shop/*, methods: [GET], upstream_id: backend}, {id: cart, uri: /shop/*, methods: [POST], upstream_id: backend}]`, candidate: on(func(f *flow) { f.route = "cart" }, "cart")},
		{name: "a CORS origin is added", given: allowing("https://a.test"), put: allowing("https://a.test,https://b.test")},
	}
}

// eachRun simulates each scenario with fleets of several sizes.
func eachRun(t *testing.T, scenarios []scenario, check func(c scenario, run, outcome string)) {
	t.Helper()
	stable, limit := stableState(t), 10*time.Minute
	if *runs == 1 { // twice the longest plan is enough for the gate
		limit /= 2
	}
	for i, c := range scenarios {
		if !strings.Contains(c.name, *kinds) {
			continue
		}
		for _, planes := range []int{1, 2, 4, 40} {
			if planes == 1 && c.otherSites {
				continue
			}
			for n := range uint64(*runs) {
				seed := *firstSeed + n
				s := simulate(t, stable, c, planes, 1000*seed+uint64(i))
				outcome := s.run(time.Minute)
				for s.elapsed() < limit && s.group().Rollout() != nil && s.group().Rollout().GetHeld() == "" {
					outcome = s.run(time.Minute)
				}
				check(c, fmt.Sprintf("%s, %d data planes, seed %d", c.name, planes, seed), outcome)
			}
		}
	}
}

func TestSimulation_NoBadChangeFinishes(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	outcomes := map[string]int{}
	eachRun(t, badChanges(), func(c scenario, run, outcome string) {
		state, _, _ := strings.Cut(outcome, ":")
		outcomes[state]++
		if state == "finished" {
			t.Errorf("%s: %s", run, outcome)
		}
		// Only an incident may revert these, because that opens the route again.
		if c.guard && state == "reverted" && !strings.Contains(outcome, "gate errors") {
			t.Errorf("%s: %s", run, outcome)
		}
	})
	t.Logf("%d kinds: %v", len(badChanges()), outcomes)
}

func TestSimulation_GoodChangesFinishUnattended(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	var all, reverted, unguarded, finished int
	eachRun(t, goodChanges(), func(c scenario, run, outcome string) {
		all++
		if strings.HasPrefix(outcome, "reverted") {
			reverted++
		}
		if !c.guard {
			unguarded++
		}
		if !c.guard && strings.HasPrefix(outcome, "finished") {
			finished++
		} else if !c.guard || strings.HasPrefix(outcome, "reverted") {
			t.Logf("%s: %s", run, outcome)
		}
	})
	t.Logf("%d kinds: %d of %d runs were reverted; %d of the %d that change no guard finished", len(goodChanges()), reverted, all, finished, unguarded)
	if 100*reverted > all || 100*finished < 95*unguarded {
		t.Error("want at most 1% reverted, and at least 95% finished")
	}
}
