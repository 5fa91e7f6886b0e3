package e2e

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/ports"
)

const tracedShop = `
global_rules: [{id: all, plugins: {request-id: {}, ip-restriction: {blacklist: [203.0.113.0/24]}}}]
consumers: [{username: ann, plugins: {key-auth: {key: hush-key}}}]
plugin_configs: [{id: browsers, plugins: {cors: {}}}]
services:
- id: shop
  hosts: [shop.test]
  plugins: {key-auth: {}, limit-count: {count: 5, time_window: 60}}
  upstream: {nodes: [{host: 10.0.0.1, port: 80, weight: 3}, {host: 10.0.0.2, port: 80, priority: -1}]}
  routes:
  - id: orders
    name: same
    uris: [/orders/*]
    methods: [GET, POST]
    plugin_config_id: browsers
    plugins:
      limit-count: {count: 2, time_window: 60}
      proxy-rewrite: {regex_uri: ['^/orders/(.*)', '/v2/$1'], headers: {set: {Authorization: Bearer hush-token}}}
      ua-restriction: {denylist: [bot], _meta: {filter: [[arg_strict, "==", "1"]]}}
  - {id: beta, uris: [/beta], vars: [[http_x_beta, "==", "yes"]], remote_addrs: [10.0.0.0/8]}
  - {id: old, uris: [/old], plugins: {redirect: {uri: /new}}}
  - {id: paused, uris: [/paused], status: 0}
- id: bank
  hosts: [bank.test]
  upstream: {nodes: [{host: bank.internal, port: 80}]}
  routes:
  - id: accounts
    name: same
    uris: [/orders/*]
    plugins:
      traffic-split: {rules: [{weighted_upstreams: [{weight: 1, upstream: {nodes: {"10.0.0.9:80": 1}}}, {weight: 3}]}]}
`

// expectOutput checks a command's output, with runs of spaces reduced to one, against a pattern in which "…"
// stands for any text.
func expectOutput(out, pattern string) error {
	out = regexp.MustCompile(` +`).ReplaceAllString(out, " ")
	if !regexp.MustCompile(`(?s)` + strings.ReplaceAll(regexp.QuoteMeta(pattern), "…", ".*")).MatchString(out) {
		return fmt.Errorf("want %q in:\n%s", pattern, out)
	}
	if strings.Contains(out, "hush") {
		return fmt.Errorf("a secret is in:\n%s", out)
	}
	return nil
}

// output returns what a command prints, and its error.
func (s *site) output(t *testing.T, stdin string, args ...string) string {
	out, err := s.CLI(t.Context(), stdin, args...)
	if err != nil {
		return out + err.Error()
	}
	return out
}

func (s *site) awaitOutput(t *testing.T, pattern string, args ...string) {
	t.Helper()
	if err := eventually(t.Context(), 3*time.Minute, func() error {
		time.Sleep(100 * time.Millisecond)
		return expectOutput(s.output(t, "", args...), pattern)
	}); err != nil {
		t.Fatal(err)
	}
}

func TestTrace_ExplainsRequests(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.group(t, "shop")
	s.group(t, "other")
	if _, err := s.sync(t.Context(), "shop", tracedShop); err != nil {
		t.Fatal(err)
	}
	viewer := t.TempDir() + "/key"
	if err := os.WriteFile(viewer, []byte(s.output(t, "", "api-key", "create", "viewer", "--role", "viewer", "-g", "shop")), 0o600); err != nil {
		t.Fatal(err)
	}
	const newRoute = `routes: [{id: new, service_id: shop, uri: /new}]`
	const discoveredRoute = `routes: [{id: new, service_id: shop, uri: /new, upstream: {discovery_type: consul, service_name: orders}}]`
	for _, c := range []struct{ args, stdin, want string }{
		{args: "shop.test/a/../orders//7?x=1", want: "Result: forwarded…Listener: http\nPath: /orders//7\nService: shop\nRoute: orders\nURI: /orders/*\n" +
			"…1 request-id global_rule/all…2 cors plugin_config/browsers…3 key-auth service/shop…4 proxy-rewrite route/orders…5 ip-restriction global_rule/all" +
			`…- ua-restriction route/orders skipped…6 limit-count route/orders {"count":2` + "…service/shop 100% /v2//7 10.0.0.1:80 3\n 10.0.0.2:80 1 (backup)"},
		{args: "shop.test/orders/7?strict=1", want: "6 ua-restriction"},
		{args: "shop.test/orders/7 -o json", want: `"route": {…"id": "orders"…"Authorization": "***"`},
		{args: "bank.test/orders/7", want: "Route: accounts…25% /orders/7 10.0.0.9:80…service/bank 75% /orders/7 bank.internal:80"},
		{args: "shop.test/old", want: "Result: 302…redirect route/old…- limit-count service/shop skipped"},
		{args: "-X DELETE shop.test/orders/7", want: "Result: 404…request-id…WHY NOT\norders shop methods the method DELETE is not GET or POST"},
		{args: "shop.test/order/7", want: "WHY NOT\norders shop uris the path /order/7 does not match /orders/*"},
		{args: "shop.test/xrders/7", want: "WHY NOT\norders shop uris"},
		{args: "shop.tset/orders/7", want: "WHY NOT\norders shop hosts the host shop.tset is not shop.test"},
		{args: "shop.test/paused", want: "WHY NOT\npaused shop status the route is disabled"},
		{args: "shop.test/beta", want: `beta shop remote_addrs…vars[0] ["http_x_beta","==","yes"] is false`},
		{args: "127.0.0.1:9080/beta -H Host:shop.test -H X-Beta:yes --client-address 10.1.1.1", want: "Route: beta"},
		{args: "shop.test/orders/7 -H Connection:Upgrade -H Upgrade:websocket", want: "Result: 403, the route does not accept WebSockets"},
		{args: "shop.test/orders;a/7", want: "Result: 400, the request is ambiguous"},
		{args: "https://shop.test/orders/7", want: "Result: the connection fails"},
		{args: "shop.test/new -f -", stdin: newRoute, want: "r1 with 1 change, not applied…Route: new"},
		{args: "shop.test/new -f -", stdin: discoveredRoute, want: "route/new 100% /new consul:orders -\n"},
		{args: "shop.test/new -f -", want: "Result: 404…The files change nothing."},
		{args: "shop.test/new", want: "Result: 404…Group: shop, r1\n"},
		{args: "shop.test/new -f -", stdin: `routes: [{id: new, service_id: none, uri: /new}]`, want: "service_id"},
		{args: "shop.test/ --listener none", want: "listener…must be http, https or the id"},
		{args: strings.Repeat("a.", 200) + "test/", want: "url must be an http or https URL"},
		{args: "shop.test/ -H Host:" + strings.Repeat("a.", 200), want: "headers[0] is not a valid Host"},
		{args: "ftp://shop.test/", want: "url must be an http or https URL"},
		{args: "shop.test/ -H hush", want: "headers[0] must have the form"},
		{args: "shop.test/orders/7 --api-key-file " + viewer, want: "Route: orders"},
		{args: "shop.test/new -f - --api-key-file " + viewer, stdin: newRoute, want: "role editor"},
		{args: "shop.test/ -g other --api-key-file " + viewer, want: `group "other" not found`},
	} {
		out := s.output(t, c.stdin, append([]string{"trace", "-g", "shop"}, strings.Fields(c.args)...)...)
		if err := expectOutput(strings.ReplaceAll(out, c.args, ""), c.want); err != nil {
			t.Errorf("muster trace %s: %v", c.args, err)
		}
	}
}

// checkedNodes returns a configuration with a node that is up, one that is down, and an upstream without nodes.
// revive brings the second one up.
func checkedNodes(t *testing.T) (config, down string, revive func()) {
	t.Helper()
	listen := func(addr string) net.Listener { // the kernel completes the connections of TCP checks
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ln.Close() })
		return ln
	}
	down = ports.Addr(t)
	return fmt.Sprintf(`
services:
- id: checked
  upstream: {nodes: {%q: 1, %q: 1}, checks: {active: {type: tcp}}}
  routes: [{id: checked, uris: [/checked]}]
- id: empty
  upstream: {nodes: []}
`, listen("127.0.0.1:0").Addr(), down), down, func() { listen(down) }
}

func TestInspect_Gateway(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.group(t, "shop")
	status := []string{"upstream", "status", "-g", "shop"}
	config, down, revive := checkedNodes(t)
	if _, err := s.sync(t.Context(), "shop", config); err != nil {
		t.Fatal(err)
	}
	s.awaitOutput(t, "The health of the nodes is unknown…1 with health checks, 1 without", status...)

	var show []string
	t.Run("connected", func(t *testing.T) {
		p := s.startGateway(t, "shop")
		show = []string{"dp", "show", p.id, "-g", "shop"}
		s.awaitOutput(t, "PLANES\nservice/checked "+down+" active check…1/1 "+p.id+"\nservice/empty - no address…1 reporting, 0 unknown, 0 offline", status...)
		hostname, _ := os.Hostname()
		s.awaitOutput(t, "State: SYNCED\nHostname: "+hostname+"…r1 acknowledged, r1 expected\nNodes down: "+down+" of service/checked…service 2 2", show...)
		revive()
		s.awaitOutput(t, "PLANES\nservice/empty", status...)
		s.output(t, "", "group", "update", "shop", "--rollout", "1%:approve")
		out := s.output(t, "routes: [{id: new, service_id: checked, uri: /new}]", "trace", "-g", "shop", "a.test/new", "-f", "-")
		if err := expectOutput(out, "Route: new…Applying the changes would start a rollout"); err != nil {
			t.Error(err)
		}
		s.output(t, "", "group", "update", "shop", "--rollout", "none")
	})
	s.awaitOutput(t, "The health of the nodes is unknown…0 reporting, 0 unknown, 1 offline", status...)
	if _, err := s.sync(t.Context(), "shop", config+"consumers: [{username: ann, plugins: {key-auth: {key: hush-key}}}]"); err != nil {
		t.Fatal(err)
	}
	s.awaitOutput(t, "State: OFFLINE…r1 acknowledged, r2 expected…Nodes down: unknown…consumer 1 0…Not acknowledged yet:\n+ consumer/ann…***", show...)
	s.awaitOutput(t, `"pending_total": 1`, append(show, "-o", "json")...)
	s.awaitOutput(t, `has no data plane "none"`, "dp", "show", "none", "-g", "shop")
}

func TestInspect_GatewayReportsAStreamRoutesConnections(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.startGateway(t, "default")
	s.expectUnreachableStream(t, ports.Addr(t))
}

// expectUnreachableStream gives the group default a TCP listener, whose upstream is first dead and then alive.
func (s *site) expectUnreachableStream(t *testing.T, listener string) {
	t.Helper()
	node := ports.Addr(t)
	_, port, _ := net.SplitHostPort(listener)
	if _, err := s.sync(t.Context(), "default", fmt.Sprintf(`
listeners: [{id: tcp, protocol: tcp, address: 127.0.0.1, port: %s}]
stream_routes: [{id: s, listener_id: tcp, upstream: {nodes: {%q: 1}}}]`, port, node)); err != nil {
		t.Fatal(err)
	}
	connectUntil := func(pattern string) {
		t.Helper()
		testwait.Until(t, pattern, func() bool {
			if conn, err := net.Dial("tcp", listener); err == nil {
				defer conn.Close()
			}
			return expectOutput(s.output(t, "", "upstream", "status"), pattern) == nil
		})
	}
	connectUntil(node + " connections fail…Without a healthy node: stream_route/s")
	ln, err := net.Listen("tcp", node)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	connectUntil("No node is reported down.")
}
