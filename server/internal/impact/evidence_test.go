package impact_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/internal/impact"
)

const (
	nodes   = `nodes: {"10.0.0.1:80": 1}`
	others  = `nodes: {"10.0.0.2:80": 1}`
	serving = `
upstreams: [{id: web, ` + nodes + `}, {id: db, ` + nodes + `}],
services: [{id: s, upstream_id: web, plugins: {key-auth: {}}}, {id: tcp, type: stream, upstream_id: db}],
listeners: [{id: cache, port: 6379, protocol: tcp}],
routes: [
  {id: a, uris: [/a, /b], methods: [GET, POST], hosts: [a.test], upstream_id: web}, {id: rest, uri: /*, hosts: [a.test], upstream_id: web},
  {id: private, uri: /private/*, service_id: s}, {id: policy, uri: /policy, upstream_id: web, plugins: {opa: {host: "http://opa.test", policy: p, with_route: true}}}
],
stream_routes: [{id: db, server_port: 5432, service_id: tcp}, {id: cache, listener_id: cache, upstream: {` + nodes + `}}, {id: mail, server_port: 993, sni: mail.a.test, upstream: {` + nodes + `}}]`
)

// classes returns the class and detail of each change as one text.
func classes(e impact.Evidence) string {
	var lines []string
	for _, c := range e.Changes {
		lines = append(lines, fmt.Sprintf("%s %s: %s", resource.KeyFromProto(c.GetKey()), strings.TrimPrefix(c.GetEvidence().String(), "CHANGE_EVIDENCE_"), c.GetDetail()))
	}
	return strings.Join(lines, "; ")
}

func evidenceOf(t *testing.T, objects, text string) (impact.Traffic, impact.Evidence) {
	t.Helper()
	d := change(t, objects, text)
	before, _, _ := compile.Full(d.Before)
	return d.Evidence(before)
}

func TestEvidence_Objects(t *testing.T) {
	const (
		same     = " NO_EFFECT: data planes get the same configuration"
		outcomes = " MEASURED: the outcomes of its requests"
		strays   = outcomes + ", the requests that it leaves to other routes or to none"
		unused   = " MEASURED: it takes no requests from others, so it waits for none"
		a        = `{id: a, uris: [/a, /b], hosts: [a.test], upstream_id: web, `
		labelled = `services: [{id: s, upstream_id: web, plugins: {key-auth: {}}, labels: {team: b}, desc: new}]`
	)
	for text, want := range map[string]string{
		labelled: "service/s" + same,
		labelled + `, routes: [` + a + `methods: [GET, POST, PUT]}]`:                                                                                     "route/a" + outcomes + "; service/s" + same,
		`stream_routes: [{id: db, server_port: 5432, service_id: tcp, desc: new}]`:                                                                       "stream_route/db" + same,
		`routes: [` + a + `methods: [GET, POST], plugins: {gzip: {_meta: {disable: true}}}}]`:                                                            "route/a" + same,
		`routes: [{id: policy, uri: /policy, upstream_id: web, labels: {a: b}, plugins: {opa: {host: "http://opa.test", policy: p, with_route: true}}}]`: "route/policy" + outcomes,

		`routes: [` + a + `methods: [GET]}]`:                                                                               "route/a" + strays,
		`upstreams: [{id: web, ` + others + `}]`:                                                                           "upstream/web" + outcomes,
		`settings: {proxy_protocol: true, proxy_protocol_addresses: [127.0.0.0/8]}`:                                        "settings/group MEASURED: the outcomes of all requests",
		`routes: [{id: new, uri: /new, upstream_id: web}]`:                                                                 "route/new" + unused,
		`listeners: [{id: new, port: 7000, protocol: tcp}], stream_routes: [{id: new, listener_id: new, service_id: tcp}]`: "stream_route/new" + unused + "; listener/new" + unused,
		`stream_routes: [{id: new, server_port: 7000, service_id: tcp}]`:                                                   "stream_route/new" + unused,

		`-stream_route/db `:                                   "stream_route/db UNMEASURED: nothing counts its connections",
		`upstreams: [{id: db, ` + others + `}]`:               "upstream/db UNMEASURED: nothing counts the connections of stream_route/db",
		`listeners: [{id: cache, port: 6380, protocol: tcp}]`: "listener/cache UNMEASURED: nothing counts the connections of stream_route/cache",
		`stream_routes: [{id: new, server_port: 5432, remote_addr: 10.0.0.1, service_id: tcp}]`:                                       "stream_route/new UNMEASURED: it may take the connections of another stream route, which nothing counts",
		`settings: {access_log: {enabled: false}}`:                                                                                    "settings/group UNMEASURED: only proxy_protocol and charset show in requests",
		`services: [{id: s, upstream_id: web}]`:                                                                                       "service/s UNMEASURED: route/private is no longer restricted by key-auth",
		`routes: [{id: open, uri: /private/x, upstream_id: web}]`:                                                                     "route/open UNMEASURED: no request shows whether key-auth is missed",
		`routes: [{id: private, uri: /private/*, methods: [GET], service_id: s}, {id: all, uri: /*, upstream_id: web}]`:               "route/all UNMEASURED: no request shows whether key-auth is missed; route/private UNMEASURED: no request shows whether key-auth is missed",
		`listeners: [{id: http, port: 9081}]`:                                                                                         "listener/http UNMEASURED: nothing counts requests by listener",
		`plugin_metadata: {http-logger: {max_pending_entries: 1}}`:                                                                    "plugin_metadata/http-logger UNMEASURED: no request shows whether http-logger still does its job",
		`upstreams: [{id: web, nodes: [{host: 10.0.0.1, port: 80, weight: 1}, {host: 10.0.0.2, port: 80, weight: 1, priority: -1}]}]`: "upstream/web UNMEASURED: no request and no check tries the backup node 10.0.0.2:80",
	} {
		if _, e := evidenceOf(t, serving, text); classes(e) != want {
			t.Errorf("%s:\n got %s\nwant %s", text, classes(e), want)
		}
	}
}

func TestEvidence_WithoutACompilationEverythingHasAnEffect(t *testing.T) {
	for text, want := range map[string]string{
		`ssls: [{id: tls, snis: ["*.a.test"]}]`:          "ssl/tls UNMEASURED: nothing counts the connections of stream_route/mail",
		`ssls: [{id: tls, snis: [a.test]}]`:              "ssl/tls MEASURED: the outcomes of all requests",
		`xds_resources: [{id: raw, name: raw}]`:          "xds_resource/raw UNMEASURED: no gate knows what an object of its kind does",
		`upstreams: [{id: web, desc: x, ` + nodes + `}]`: "upstream/web MEASURED: the outcomes of its requests",
	} {
		if _, e := change(t, serving, text).Evidence(nil); classes(e) != want {
			t.Errorf("%s:\n got %s\nwant %s", text, classes(e), want)
		}
	}
}

func TestEvidence_InOtherGroups(t *testing.T) {
	const (
		shared   = `upstreams: [{id: "1", ` + nodes + `}], stream_routes: [{id: db, server_port: 5432, upstream: {` + nodes + `}}], `
		ones     = shared + `services: [{id: "1", upstream_id: "1"}], routes: [{id: "1", uri: /a, service_id: "1"}]`
		ssl      = `ssls: [{id: tls, snis: [a.test, b.test], client: {ca: x}}]`
		partners = `consumer_groups: [{id: p}], routes: [{id: r, uri: /a, plugins: {key-auth: {}, ip-restriction: {whitelist: [10.0.0.0/8]}}}]`
		office   = `routes: [{id: r, uri: /a/*, remote_addrs: [10.0.0.0/8], plugins: {forward-auth: {uri: "http://admins.test"}}}], global_rules: {forward-auth: {uri: "http://all.test"}}`
	)
	for _, c := range []struct{ objects, change, want string }{
		{ones, `upstreams: [{id: "1", ` + others + `}]`, "upstream/1 MEASURED: the outcomes of its requests"},
		{partners, `consumer_groups: [{id: p, plugins: {ip-restriction: {blacklist: [10.9.9.9]}}}]`, "consumer_group/p UNMEASURED: no request shows whether ip-restriction still does its job"},
		{partners, `consumer_groups: [{id: p, plugins: {ua-restriction: {denylist: [bot]}}}]`, "consumer_group/p MEASURED: the outcomes of all requests"},
		{ssl, `ssls: [{id: tls, snis: [a.test, b.test], client: {ca: y}}]`, "ssl/tls UNMEASURED: no request shows whether client.ca still does its job"},
		{ssl, `ssls: [{id: tls, snis: [a.test], client: {ca: x}}]`, "ssl/tls UNMEASURED: nothing counts the handshakes for b.test, which loses its certificate"},
		{ssl, `ssls: [{id: tls, snis: ["*.test"], client: {ca: x}}]`, "ssl/tls MEASURED: the outcomes of all requests"},
		{office, `routes: [{id: r, uri: /a/*, remote_addrs: [10.0.0.0/8]}]`, "route/r UNMEASURED: no request shows whether forward-auth is missed"},
		{office, `routes: [{id: new, uri: /a/b, plugins: {forward-auth: {uri: "http://admins.test"}}}]`, "route/new UNMEASURED: no request shows whether remote_addrs is missed"},
	} {
		if traffic, e := change(t, c.objects, c.change).Evidence(nil); classes(e) != c.want || (len(traffic.Changed) == 0 && !traffic.Wide) {
			t.Errorf("%s:\n got %s, %+v\nwant %s", c.change, classes(e), traffic, c.want)
		}
	}
}

func TestEvidence_OnlyRequestsAreAwaited(t *testing.T) {
	traffic, _ := evidenceOf(t, serving, `-stream_route/db listeners: [{id: cache, port: 6380, protocol: tcp}], upstreams: [{id: web, desc: new, `+nodes+`}]`)
	if traffic.Wide || len(traffic.Changed)+len(traffic.Deleted) > 0 {
		t.Errorf("%+v", traffic)
	}
}

func TestEvidence_Plugins(t *testing.T) {
	const logger, nothing = `http-logger: {uri: "http://a.test"}`, time.Duration(-1)
	for _, c := range []struct {
		before, after, unmeasured string
		batchTime                 time.Duration
	}{
		{``, `gzip: {}`, "", nothing},
		{`gzip: {}`, ``, "", nothing},
		{``, `limit-count: {count: 1, time_window: 1}`, "", nothing},
		{``, `limit-count: {count: 1, time_window: 1, policy: redis, redis_host: a.test}`, "", 0},
		{``, logger, "", 63 * time.Second},
		{logger, `http-logger: {uri: "http://b.test", buffer_duration: 1, timeout: 30}`, "", 31 * time.Second},
		{``, `tcp-logger: {host: a.test, port: 1, batch_max_size: 1}`, "", time.Second},
		{`forward-auth: {uri: "http://a.test"}`, `forward-auth: {uri: "http://b.test"}`, "", 0},
		{``, `ip-restriction: {whitelist: [10.0.0.1]}`, "", nothing},
		{`cors: {allow_origins: "http://a.test"}`, `cors: {allow_origins: "http://b.test, http://a.test"}`, "", nothing},

		{logger, ``, "whether http-logger is missed", nothing},
		{logger, `http-logger: {uri: "http://a.test", _meta: {disable: true}}`, "whether http-logger is missed", nothing},
		{logger, `http-logger: {uri: "http://a.test", match: [[[uri, "==", /x]]]}`, "whether http-logger still does its job", 63 * time.Second},
		{`cors: {}`, `cors: {allow_origins: "http://a.test"}`, "whether cors still does its job", nothing},
		{`ip-restriction: {whitelist: [10.0.0.1]}`, `ip-restriction: {whitelist: [10.0.0.1, 0.0.0.0/0]}`, "whether ip-restriction still does its job", nothing},
		{`forward-auth: {uri: "http://a.test"}`, `forward-auth: {uri: "http://a.test", allow_degradation: true}`, "whether forward-auth still does its job", 0},
		{``, `proxy-mirror: {host: "http://a.test"}`, "whether proxy-mirror works", nothing},
		{``, `syslog: {host: a.test, port: 1, sock_type: udp}`, "whether syslog works", 63 * time.Second},
		{``, `a-later-plugin: {}`, "whether a-later-plugin works", nothing},
	} {
		for _, form := range []string{
			`routes: [{id: r, uri: /, plugins: {%s}}]`, `global_rules: [{id: g, plugins: {request-id: {}, %s}}]`,
			`services: [{id: s, plugins: {%s}}], routes: [{id: r, uri: /, service_id: s}]`,
		} {
			d := change(t, fmt.Sprintf(form, c.before), fmt.Sprintf(form, c.after))
			d.Changes = slices.DeleteFunc(d.Changes, func(c state.Change) bool { return c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED })
			_, e := d.Evidence(nil)
			batchTime := nothing
			if len(e.Callers) > 0 {
				batchTime = e.BatchTime
			}
			if (len(e.Unmeasured()) > 0) != (c.unmeasured != "") || !strings.Contains(classes(e), c.unmeasured) || batchTime != c.batchTime {
				t.Errorf("%s -> %s: got %s, and calls after %v", c.before, c.after, classes(e), batchTime)
			}
		}
	}
}

func TestEvidence_APluginMayMoveToTheGlobalRules(t *testing.T) {
	const logger = `http-logger: {uri: "http://a.test"}`
	if _, e := change(t, `routes: [{id: r, uri: /, plugins: {`+logger+`}}]`, `routes: [{id: r, uri: /}], global_rules: {`+logger+`}`).Evidence(nil); len(e.Unmeasured()) > 0 {
		t.Error(classes(e))
	}
}

func TestEvidence_ARouteUnderANewIDIsComparedWithTheDeletedOne(t *testing.T) {
	const mirror = `proxy-mirror: {host: "http://a.test"}`
	for plugins, want := range map[string]int{mirror: 0, "": 1} {
		_, e := change(t, `routes: [{id: r, uri: /, plugins: {`+mirror+`}}]`, `-route/r routes: [{id: new, uri: /, plugins: {`+plugins+`}}]`).Evidence(nil)
		if len(e.Unmeasured()) != want {
			t.Errorf("with %q: %s", plugins, classes(e))
		}
	}
}

func TestEvidence_OnlyThesePluginsAreNeverMeasured(t *testing.T) {
	declared := catalog.PluginsWith(catalog.Measured | catalog.Reported | catalog.Unnoticed)
	got := slices.DeleteFunc(catalog.Plugins(), func(p catalog.Plugin) bool { return !p.Present() || slices.Contains(declared, p.Name) })
	if want := []string{"file-logger", "proxy-mirror", "real-ip", "udp-logger"}; !slices.EqualFunc(got, want, func(p catalog.Plugin, name string) bool { return p.Name == name }) {
		t.Errorf("got %v; give a new plugin its traits, or name it in docs/reference/gates.md", got)
	}
}

func TestEvidence_NarrowedRoutes(t *testing.T) {
	const narrowed, covered = "[a] [rest]", "[] []"
	route := func(id, fields string) string { return `routes: [{id: ` + id + `, upstream_id: web, ` + fields + `}]` }
	for text, want := range map[string]string{
		route("a", `uris: [/a, /b], hosts: [a.test], methods: [GET]`):             narrowed,
		route("a", `uris: [/a], hosts: [a.test]`):                                 narrowed,
		route("a", `uris: [/a, /b], hosts: [b.test]`):                             narrowed,
		route("a", `uris: [/a, /b], hosts: [a.test], vars: [[arg_x, "==", "1"]]`): narrowed,
		route("a", `uris: [/a, /b], hosts: [a.test], remote_addrs: [10.0.0.1]`):   narrowed,
		route("a", `uris: [/a, /b], hosts: [a.test], priority: -1`):               narrowed,
		route("a", `uris: [/a, /b], hosts: [a.test], status: 0`):                  narrowed,
		`-route/a `: narrowed,
		`-route/a ` + route("b", `uris: [/a, /b], hosts: [a.test], methods: [GET]`):       narrowed,
		`-route/a ` + route("b", `uris: [/a, /b], hosts: [a.test], methods: [GET, POST]`): covered,
		route("a", `uris: [/c, /b, /a], hosts: [b.test, a.test], priority: 1`):            covered,
	} {
		if _, e := evidenceOf(t, serving, text); fmt.Sprint(e.Narrowed, e.Heirs) != want {
			t.Errorf("%s: got %v and %v, want %s", text, e.Narrowed, e.Heirs, want)
		}
	}
}
