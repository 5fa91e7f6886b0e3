package rollout_test

import (
	"fmt"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// shopWith returns the route shop with more fields.
func shopWith(fields string) string {
	return fmt.Sprintf(`routes: [{id: shop, uri: /shop/*, upstream_id: backend, %s}]`, fields)
}

// inventedChanges are bad changes that were chosen to get past the rules. Those without flows leave the outcome of
// every request as it is.
func inventedChanges() []scenario {
	const (
		audit      = `http-logger: {uri: "http://audit.test"}`
		office     = `ip-restriction: {whitelist: [10.0.0.0/8]}`
		anybody    = `ip-restriction: {whitelist: [0.0.0.0/0]}`
		login      = `openid-connect: {discovery: "https://id.test/.well-known/openid-configuration", bearer_only: true, use_jwks: true, client_id: shop%s}`
		collector  = `plugin_metadata: {opentelemetry: {collector: {address: "traces.test:4318", request_headers: {Authorization: %s}}}}`
		withBackup = `upstreams: [{id: backend, nodes: [{host: 10.0.0.1, port: 80, weight: 1}, {host: 10.0.0.5, port: %d, weight: 1, priority: -1}]}]`
		twoHosts   = `routes: [{id: partners, uri: /*, hosts: [partners.test, old.test], upstream_id: backend}]`
	)
	tracing := "global_rules: {opentelemetry: {sampler: {name: always_on}}}\n" + fmt.Sprintf(collector, "right")
	// inService has a service's plugin on the route shop, and a plugin config that can override it.
	inService := func(plugin string) string {
		return fmt.Sprintf("services: [{id: store, plugins: {%s}}]\nplugin_configs: [{id: common, plugins: {request-id: {}}}]\n", plugin) +
			shopWith("service_id: store, plugin_config_id: common")
	}
	overriding := func(plugin string) string {
		return fmt.Sprintf("plugin_configs: [{id: common, plugins: {request-id: {}, %s}}]", plugin)
	}
	inStore := on(func(f *flow) { f.route = "store/shop" }, "shop", "cart")
	toCart := on(func(f *flow) { f.route = "cart" }, "cart")
	return []scenario{
		// Plugins that stop acting on requests.
		{name: "a new route takes requests away from CORS", given: allowing("https://a.test"), put: newCartRoute, candidate: toCart},
		{
			name: "a route is merged into one without its logger", given: `routes: [{id: pay, uri: /pay, upstream_id: backend, plugins: {` + audit + `}}]`,
			put: `routes: [{id: shop, uris: [/shop/*, /pay], upstream_id: backend}]`, deleted: []string{"route/pay"},
			stable: on(func(f *flow) { *f = flow{route: "pay", weight: f.weight, bucket: 1} }, "pay"), candidate: on(func(f *flow) { f.route = "shop" }, "pay"),
		},
		{name: "a route's audit logger is removed below a global logger", given: logger + "\n" + shopWith("plugins: {"+audit+"}"), put: edited("shop", "/shop/*")},
		{name: "a plugin config disables a service's logger", given: inService(audit), put: overriding(`http-logger: {uri: "http://audit.test", _meta: {disable: true}}`), stable: inStore},
		{name: "the tracer's metadata is deleted", given: tracing, deleted: []string{"plugin_metadata/opentelemetry"}},

		// Guards that let more in, while no intruder comes.
		{name: "a plugin config overrides a service's allow list", guard: true, given: inService(office), put: overriding(anybody), stable: inStore},
		{
			name: "a new route takes guarded requests with a wider allow list", guard: true, given: shopWith("plugins: {" + office + "}"),
			put: `routes: [{id: cart, uri: /shop/cart, upstream_id: backend, plugins: {` + anybody + `}}]`, candidate: toCart,
		},
		{name: "a route's remote_addrs admit everybody", guard: true, given: shopWith("remote_addrs: [10.0.0.0/8]"), put: shopWith("remote_addrs: [0.0.0.0/0]")},
		{
			name: "a token no longer needs its scope", guard: true, given: shopWith("plugins: {" + fmt.Sprintf(login, ", required_scopes: [admin]") + "}"),
			put: shopWith("plugins: {" + fmt.Sprintf(login, "") + "}"),
		},
		{
			name: "real-ip trusts every client before an allow list", guard: true,
			given: shopWith("plugins: {real-ip: {source: http_x_forwarded_for, trusted_addresses: [192.0.2.0/24]}, " + office + "}"),
			put:   shopWith("plugins: {real-ip: {source: http_x_forwarded_for, trusted_addresses: [0.0.0.0/0, '::/0']}, " + office + "}"),
		},

		// Requests that a route no longer matches.
		{
			name: "a new wider route serves what a route loses", stable: withOrders,
			put:       `routes: [{id: shop, uri: /shop/*, methods: [GET], upstream_id: backend}, {id: front, uri: /*, upstream_id: archive}]`,
			candidate: on(func(f *flow) { *f = flow{route: "front", weight: f.weight, bucket: 1} }, "cart", "scans"),
		},
		{
			name: "a route loses a method beside a new route that is called already",
			put:  `routes: [{id: shop, uri: /shop/*, methods: [GET], upstream_id: backend}, {id: new, uri: /new, upstream_id: backend}]`,
			stable: func(all flows) {
				withOrders(all)
				all["early"] = &flow{weight: 0.06, denied: 1}
			},
			candidate: func(all flows) {
				unrouted(all["cart"])
				*all["early"] = flow{route: "new", weight: 0.06, bucket: 1}
			},
		},

		// Requests that never arrive, or not in the cohort.
		{
			name: "a second listener moves to a wrong port", given: `listeners: [{id: internal, port: 8081}]`, put: `listeners: [{id: internal, port: 8018}]`,
			candidate: onRoutes(func(f *flow) { f.lost = 0.2 }),
		},
		{
			name: "the certificate of one of a route's hosts is deleted", given: twoHosts + "\nssls: [{id: old, snis: [old.test], cert: c, key: k}]", deleted: []string{"ssl/old"},
			candidate: on(func(f *flow) { f.lost = 0.25 }, "partners"),
		},
		{
			name: "a host that only other sites serve fails every handshake", put: newCiphers, plan: "site=0:2m,100%", otherSites: true,
			site: on(func(f *flow) { f.weight = 0 }, "partners"), candidate: on(func(f *flow) { f.lost = 1 }, "partners"),
		},
		{name: "a backup node gets a wrong port", given: fmt.Sprintf(withBackup, 80), put: fmt.Sprintf(withBackup, 81)},
		{
			name: "a third of a small route fails beside a busy one, with a short hold", plan: "25%:10s",
			put:    `routes: [{id: reports, uri: /reports, upstream_id: archive}, {id: shop, uri: /shop/*, upstream_id: backend, enable_websocket: true}]`,
			stable: on(func(f *flow) { f.weight = 0.02 }, "reports"), candidate: on(failing(0.33), "reports"),
		},

		// Dependencies.
		{
			name: "a logger gets a wrong password just after its store's restart", given: logger,
			put: `global_rules: {http-logger: {uri: "http://logs.test:8080", auth_header: wrong}}`,
			platform: func(s *simulation) { // a failure stays listed until a batch succeeds
				for _, dp := range s.connected() {
					dp.FailingDependencies = nil
					if s.elapsed() < 30*time.Second || !dp.since.IsZero() {
						dp.FailingDependencies = []*musterv1.FailingDependency{{Kind: "http-logger", Address: "http://logs.test:8080", Cause: "connection refused"}}
						if s.elapsed() >= 30*time.Second {
							dp.FailingDependencies[0].Cause = "responded with 401"
						}
					}
				}
			},
		},
		{name: "the collector refuses the tracer's new token", given: tracing, put: fmt.Sprintf(collector, "wrong"), platform: func(s *simulation) {
			if !s.envoys { // for Envoy, only a status of 500 or above is a failure
				reporting("opentelemetry", 5*time.Second)(s)
			}
		}},
		// Data planes report the calls that fail, but not the entries that find no room.
		{name: "a logger's buffer is too small for a slow store", given: logger, put: `plugin_metadata: {http-logger: {max_pending_entries: 10}}`},
	}
}
