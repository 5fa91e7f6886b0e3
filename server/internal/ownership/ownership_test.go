package ownership_test

import (
	"fmt"
	"iter"
	"strconv"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/ownership"
)

// In the objects below, OWNED stands for the label of the owner platform.
const (
	ban      = `global_rules: [{id: ban, OWNED, plugins: {ip-restriction: {blacklist: [10.0.0.66]}}}]`
	logger   = `global_rules: [{id: log, OWNED, plugins: {http-logger: {uri: "http://logs"}}}]`
	tracer   = `global_rules: [{id: trace, OWNED, plugins: {opentelemetry: {}}}]`
	wildcard = `ssls: [{id: wild, OWNED, snis: ["*.example.com"]}]`
	mutual   = `ssls: [{id: mtls, OWNED, snis: [api.example.com], client: {ca: ca}}]`
	pay      = `routes: [{id: pay, OWNED, uri: /pay/*, plugins: {key-auth: {}, ip-restriction: {whitelist: [10.0.0.1]}}}]`
	status   = `routes: [{id: status, OWNED, uris: [/status, "/users/:id"], methods: [GET], priority: 5}]`
	realIP   = `plugins: {real-ip: {source: http_x_real_ip, trusted_addresses: [0.0.0.0/0, '::/0']}}`
	agents   = `global_rules: [{id: ua, OWNED, plugins: {ua-restriction: {denylist: [bot]}}}]`
	newAgent = `plugins: {proxy-rewrite: {headers: {set: {User-Agent: browser}}}}`
	partners = `routes: [{id: p, OWNED, uri: /p, plugins: {key-auth: {}, consumer-restriction: {whitelist: [acme]}}}]`
	vip      = `consumers: [{username: vip, OWNED}]`
	asVIP    = `routes: [{id: r, uri: /, plugins: {basic-auth: {anonymous_consumer: vip}}}]`
	proxies  = `settings: {trusted_proxies: {addresses: [10.0.0.0/8]}}`
	stream   = `stream_routes: [{id: db, server_port: 5432}]`
	raw      = `xds_resources: [{id: raw}]`
	claimed  = `ssls: [{id: shop, OWNED, snis: [shop.test], acme: le}]`
	rawHost  = `xds_resources: [{id: raw, resource: {"@type": type.googleapis.com/envoy.config.route.v3.VirtualHost, name: muster/raw}}]`
	early    = `plugins: {serverless-pre-function: {phase: rewrite, functions: [f]}}`
	late     = `plugins: {serverless-pre-function: {functions: [f]}}`
	stamp    = `custom_plugins: [{id: stamp, source: rewrite +base}, {id: base, source: library}], services: [{id: s, plugins: {stamp: {}}}]`
	checker  = `custom_plugins: [{id: check, OWNED, source: rewrite access 1000}], global_rules: [{id: g, OWNED, plugins: {check: {}}}]`
	token    = `consumers: [{username: partner, OWNED, plugins: {key-auth: {key: "$secret://vault/1/partner/key"}}}]`
)

// change returns the difference that the last of some transactions makes. Each has puts, after deletions such as -route/a.
func change(t *testing.T, transactions ...string) (d impact.Difference) {
	t.Helper()
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	g, _ := st.Group("g")
	for _, text := range transactions {
		cmd := &musterv1.CommitCommand{Secrets: map[string]string{}}
		for strings.HasPrefix(text, "-") {
			var word string
			word, text, _ = strings.Cut(text[1:], " ")
			key, _ := resource.ParseKey(word)
			cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
		}
		if text != "" {
			file, problems := resource.Decoder{}.File("test.yaml", []byte("{"+strings.ReplaceAll(text, "OWNED", "labels: {muster/owner: platform}")+"}"))
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			for _, r := range file.Resources {
				describe(r.GetCustomPlugin())
				cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
				for _, ref := range resource.SecretRefs(r) {
					cmd.Secrets[ref] = "secret"
				}
			}
		}
		after, err := state.Preview(g, cmd, "", nil)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		d, g = impact.Difference{Before: g.View(), After: after.Group.View(), Changes: after.Changes}, after.Group
	}
	return d
}

// describe stands in for the leader. A source is words: its phases, +NAME for a library, and a priority.
func describe(p *musterv1.CustomPlugin) {
	if p == nil {
		return
	}
	p.Module = &musterv1.LuaModule{Digest: p.GetSource()}
	for word := range strings.FieldsSeq(p.GetSource()) {
		if library, ok := strings.CutPrefix(word, "+"); ok {
			p.Module.Requires = append(p.Module.Requires, library)
		} else if priority, err := strconv.Atoi(word); err == nil {
			p.Module.Priority = int32(priority)
		} else if word != "library" {
			p.Module.Phases = append(p.Module.Phases, word)
		}
	}
}

func summary(problems resource.Problems) string {
	var lines []string
	for _, p := range problems {
		lines = append(lines, fmt.Sprintf("%s %s: %s", p.Object, p.Path, p.Message))
	}
	return strings.Join(lines, "\n")
}

func TestCheck(t *testing.T) {
	const slashes, merged = `settings: {keep_escaped_slashes: true}`, `, settings: {keep_escaped_slashes: false}`
	const address, past = "changes the client address that ", "may take requests from route/pay of the owner platform, past its "
	for _, c := range []struct{ name, before, change, want string }{
		{"metadata", logger, `plugin_metadata: {http-logger: {log_format: {a: b}}}`, "plugin_metadata/http-logger : configures the plugin of global_rule/log of the owner platform"},
		{"deleted metadata", logger + `, plugin_metadata: {http-logger: {}}`, `-plugin_metadata/http-logger`, "configures the plugin"},
		{"a sampler", tracer, `routes: [{id: r, uri: /, plugins: {opentelemetry: {}}}]`, "route/r plugins.opentelemetry: would replace the sampler of global_rule/trace"},
		{"a removed sampler", tracer + `, routes: [{id: r, uri: /, plugins: {opentelemetry: {}}}]`, `routes: [{id: r, uri: /}]`, ""},
		{"a second logger", logger, `routes: [{id: r, uri: /, plugins: {http-logger: {}}}]`, ""},
		{"other metadata", logger, `plugin_metadata: {file-logger: {}}`, ""},

		{"a stream route beside a claim", claimed, stream, "stream_route/db : could take the HTTP-01 challenges of ssl/shop of the owner platform"},
		{"a stream route for TLS beside a claim", claimed, `stream_routes: [{id: db, server_port: 80, sni: db.test}]`, ""},
		{"a failover beside a claim", claimed + ", " + stream, `stream_routes: [{id: db, server_port: 5432, upstream: {nodes: []}}]`, ""},
		{"a TCP listener moves beside a claim", claimed + `, listeners: [{id: l, port: 81, protocol: tcp}]`, `listeners: [{id: l, port: 80, protocol: tcp}]`, "HTTP-01"},
		{"an HTTP listener beside a claim", claimed, `listeners: [{id: l, port: 80}]`, ""},
		{"a raw virtual host beside a claim", claimed, rawHost, "HTTP-01"},
		{"another raw resource beside a claim", claimed, raw, ""},
		{"a stream route beside a claimed wildcard", strings.Replace(claimed, "shop.test", `"*.shop.test"`, 1), stream, ""},
		{"another name of the same issuer", claimed, `ssls: [{id: blog, snis: [blog.test], acme: le}]`, ""},

		{"a header that a rule checks", agents, `routes: [{id: r, uri: /, ` + newAgent + `}]`, "route/r plugins.proxy-rewrite: changes $http_user-agent before global_rule/ua"},
		{"that header in a rule", agents, `global_rules: [{id: g, ` + newAgent + `}]`, "changes $http_user-agent"},
		{"that header stays", agents + `, routes: [{id: r, uri: /, ` + newAgent + `}]`, `routes: [{id: r, uri: /, desc: new, ` + newAgent + `}]`, ""},
		{"another header", agents, `routes: [{id: r, uri: /, plugins: {proxy-rewrite: {headers: {set: {x-a: b}}}}}]`, ""},
		{"the address that a limit counts", `global_rules: [{id: g, OWNED, plugins: {limit-count: {count: 1, time_window: 1}}}]`, `routes: [{id: r, uri: /, ` + realIP + `}]`, address},

		{"code before a guard", agents, `routes: [{id: r, uri: /, ` + early + `}]`, "route/r plugins.serverless-pre-function: would run before the ua-restriction of global_rule/ua of the owner platform"},
		{"code after a guard", agents, `routes: [{id: r, uri: /, ` + late + `}]`, ""},
		{"global code before a guard", agents, `global_rules: [{id: g, ` + late + `}]`, "would run before"},
		{"global code after a guard", agents, `global_rules: {serverless-post-function: {functions: [f]}}`, ""},
		{"code that sets what a guard reads", agents, `plugin_configs: [{id: p, ` + strings.Replace(early, "[f]", `['ngx.req.set_header("User-Agent", "x")']`, 1) + `}]`, "would run before"},
		{"code for responses", agents, `global_rules: {serverless-pre-function: {phase: header_filter, functions: [f]}}`, ""},
		{"code for responses beside hidden keys", `global_rules: [{id: g, OWNED, plugins: {key-auth: {hide_credentials: true}}}]`, `routes: [{id: r, uri: /, ` + strings.Replace(early, "rewrite", "log", 1) + `}]`, "before the key-auth"},
		{"early code beside hidden passwords", `global_rules: [{id: g, OWNED, plugins: {multi-auth: {auth_plugins: [{key-auth: {}}, {basic-auth: {hide_credentials: true}}]}}}]`, `routes: [{id: r, uri: /, ` + early + `}]`, "before the multi-auth"},
		{"late code beside hidden keys", `global_rules: [{id: g, OWNED, plugins: {key-auth: {hide_credentials: true}}}]`, `routes: [{id: r, uri: /, ` + late + `}]`, ""},
		{"early code beside keys that pass", `global_rules: [{id: g, OWNED, plugins: {key-auth: {hide_credentials: false}}}]`, `routes: [{id: r, uri: /, ` + early + `}]`, ""},
		{"disabled code", agents, `routes: [{id: r, uri: /, ` + strings.Replace(early, "phase", "_meta: {disable: true}, phase", 1) + `}]`, ""},
		{"code beside a ban", ban, `global_rules: [{id: g, ` + early + `}]`, ""},
		{"code beside a logger", logger, `routes: [{id: r, uri: /, ` + early + `}]`, ""},
		{"code before a limit by header", `global_rules: [{id: g, OWNED, plugins: {limit-count: {count: 1, time_window: 1, key: http_x_user}}}]`, `routes: [{id: r, uri: /, ` + early + `}]`, "before the limit-count"},
		{"code before a limit by address", `global_rules: [{id: g, OWNED, plugins: {limit-count: {count: 1, time_window: 1}}}]`, `routes: [{id: r, uri: /, ` + early + `}]`, ""},
		{"earlier code stays", agents + `, routes: [{id: r, uri: /, ` + early + `}]`, `routes: [{id: r, uri: /, desc: new, ` + early + `}]`, ""},
		{"earlier code changes", agents + `, routes: [{id: r, uri: /, ` + early + `}]`, `routes: [{id: r, uri: /, ` + strings.Replace(early, "[f]", "[g]", 1) + `}]`, "would run before"},
		{"a custom plugin", agents, stamp, "service/s plugins.stamp: would run before"},
		{"its source changes", agents + ", " + stamp, `custom_plugins: [{id: stamp, source: rewrite log}]`, "custom_plugin/stamp source: would run before"},
		{"it moves behind the guard", agents + ", " + stamp, `custom_plugins: [{id: stamp, source: access}]`, ""},
		{"it moves before the guard", agents + ", " + strings.Replace(stamp, "rewrite", "access", 1), `custom_plugins: [{id: stamp, source: rewrite}]`, "would run before"},
		{"its library changes", agents + ", " + stamp, `custom_plugins: [{id: base, source: library 2}]`, "custom_plugin/base source: would run before"},
		{"its env changes", agents + ", " + stamp, `custom_plugins: [{id: base, source: library, env: {KEY: new}}]`, ""},
		{"code before an owner's code", checker, `routes: [{id: r, uri: /, ` + early + `}]`, "before the check of global_rule/g"},
		{"code after an owner's code", checker, `routes: [{id: r, uri: /, ` + late + `}]`, ""},
		{"global code of the same priority", checker, `global_rules: {serverless-post-function: {functions: [f], _meta: {priority: 1000}}}`, "before the check"},
		{"global code of a lower priority", checker, `global_rules: {serverless-post-function: {functions: [f], _meta: {priority: 999}}}`, ""},
		{"the name that an owner requires", `custom_plugins: [{id: check, OWNED, source: access +base}]`, `custom_plugins: [{id: base, source: library}]`, "custom_plugin/check of the owner platform refers to this id"},
		{"a secret in env", token, `custom_plugins: [{id: p, source: log, env: {KEY: "$secret://vault/1/partner/key"}}]`, "custom_plugin/p : uses a secret of consumer/partner"},
		{"the same guards after code", pay, `routes: [{id: r, uri: /pay/card, plugins: {key-auth: {}, ip-restriction: {whitelist: [10.0.0.1]}, ` + early[len("plugins: {"):] + `}]`, past},
		{"a path below a route with code", `custom_plugins: [{id: check, OWNED, source: access}], routes: [{id: pay, OWNED, uri: /pay/*, plugins: {check: {}}}]`, `routes: [{id: r, uri: /pay/card}]`, past + "check"},

		{"real-ip on a route", ban, `routes: [{id: r, uri: /, ` + realIP + `}]`, "route/r plugins.real-ip: " + address + "global_rule/ban"},
		{"real-ip on a service", ban, `services: [{id: s, ` + realIP + `}]`, address},
		{"real-ip in a plugin config", ban, `plugin_configs: [{id: p, ` + realIP + `}]`, address},
		{"real-ip in a rule", ban, `global_rules: [{id: g, ` + realIP + `}]`, address},
		{"real-ip is removed", ban + `, routes: [{id: r, uri: /, ` + realIP + `}]`, `routes: [{id: r, uri: /}]`, address},
		{"real-ip is switched off", ban, `routes: [{id: r, uri: /, plugins: {real-ip: {_meta: {disable: true}}}}]`, address},
		{"a rule with real-ip is deleted", pay + `, global_rules: [{id: g, ` + realIP + `}]`, `-global_rule/g`, address + "route/pay"},
		{"a route with real-ip is deleted", ban + `, routes: [{id: r, uri: /, ` + realIP + `}]`, `-route/r`, ""},
		{"real-ip stays", ban + `, routes: [{id: r, uri: /, ` + realIP + `}]`, `routes: [{id: r, uri: /, desc: new, ` + realIP + `}]`, ""},
		{"real-ip beside a logger", logger, `routes: [{id: r, uri: /, ` + realIP + `}]`, ""},
		{"real-ip beside a restricted route", pay, `routes: [{id: r, uri: /, ` + realIP + `}]`, ""},
		{"proxies", ban, proxies, "trusted_proxies: " + address},
		{"proxies beside a restricted route", pay, proxies, address + "route/pay"},
		{"proxies beside remote_addrs", `routes: [{id: r, OWNED, uri: /, remote_addrs: [10.0.0.1]}]`, proxies, address},
		{"proxies are removed", ban + ", " + proxies, `-` + resource.SettingsKey().String(), address},
		{"the PROXY protocol", ban, `settings: {proxy_protocol: true, proxy_protocol_addresses: [127.0.0.0/8]}`, "proxy_protocol: " + address},
		{"escaped slashes", ban + merged, slashes, "keep_escaped_slashes: changes the paths that pass the guards of global_rule/ban"},
		{"escaped slashes beside a guarded route", pay + merged, slashes, "the guards of route/pay"},
		{"escaped slashes by default", pay + merged, `settings: {}`, "the guards of route/pay"},
		{"escaped slashes beside no guard", `routes: [{id: r, OWNED, uri: /, hosts: [a.test]}]` + merged, slashes, ""},
		{"escaped slashes stay", ban, `settings: {keep_escaped_slashes: true, charset: "off"}`, ""},
		{"escaped slashes are switched off", ban, `settings: {keep_escaped_slashes: false}`, ""},
		{"other settings", ban + ", " + proxies, `settings: {trusted_proxies: {addresses: [10.0.0.0/8]}, access_log: {enabled: false}}`, ""},

		{"a stream route", ban, stream, "stream_route/db : its connections would not pass global_rule/ban"},
		{"a changed stream route", logger + ", " + stream, `stream_routes: [{id: db, server_port: 5433}]`, "would not pass global_rule/log"},
		{"the nodes of a stream route", logger + ", " + stream, `stream_routes: [{id: db, server_port: 5432, upstream: {nodes: {"db:1": 1}}}]`, ""},
		{"an unchanged stream route", ban + ", " + stream, stream + `, routes: [{id: r, uri: /}]`, ""},
		{"a deleted stream route", ban + ", " + stream, `-stream_route/db`, ""},
		{"TLS passthrough", mutual, `stream_routes: [{id: s, server_port: 443, sni: api.example.com, tls_passthrough: true}]`, "would not pass ssl/mtls"},
		{"a stream route beside a certificate", wildcard, stream, ""},
		{"a stream route beside a disabled rule", `global_rules: [{id: g, OWNED, plugins: {cors: {_meta: {disable: true}}}}]`, stream, ""},
		{"the port of a stream route", `stream_routes: [{id: own, OWNED, server_port: 5432, sni: a.test}]`, stream, "server_port: may take connections from stream_route/own"},
		{"its port with a name below", `stream_routes: [{id: own, OWNED, server_port: 1, sni: "*.test"}]`, `stream_routes: [{id: s, server_port: 1, sni: B.test}]`, "may take connections"},
		{"its port with another name", `stream_routes: [{id: own, OWNED, server_port: 1, sni: a.test}]`, `stream_routes: [{id: s, server_port: 1, sni: b.test}]`, ""},
		{"a raw resource", ban, raw, "xds_resource/raw : a raw xDS resource could get around global_rule/ban"},
		{"a raw resource beside a guarded route", pay, raw, "could get around route/pay"},
		{"a raw resource beside no guard", status, raw, ""},

		{"an anonymous consumer", vip, asVIP, "route/r plugins.basic-auth: would let callers without credentials act as consumer/vip"},
		{"an anonymous consumer in a global rule", vip, `global_rules: {hmac-auth: {anonymous_consumer: vip}}`, "act as consumer/vip"},
		{"an anonymous consumer in multi-auth", vip, `services: [{id: s, plugins: {multi-auth: {auth_plugins: [{key-auth: {}}, {jwt-auth: {anonymous_consumer: vip}}]}}}]`, "act as consumer/vip"},
		{"an anonymous consumer that is enabled", vip + ", " + strings.Replace(asVIP, "vip", "vip, _meta: {disable: true}", 1), asVIP, "act as consumer/vip"},
		{"an anonymous consumer that stays", vip + ", " + asVIP, strings.Replace(asVIP, "vip", "vip, realm: new", 1), ""},
		{"an anonymous consumer without an owner", `consumers: [{username: vip}]`, asVIP, ""},
		{"an admitted consumer", partners, `consumers: [{username: acme}]`, "consumer/acme : would be admitted by the consumer-restriction of route/p"},
		{"another consumer", partners, `consumers: [{username: ann}], consumer_groups: [{id: acme}]`, ""},
		{"an admitted consumer group", strings.Replace(partners, "whitelist", "type: consumer_group_id, whitelist", 1), `consumer_groups: [{id: acme}]`, "would be admitted"},

		{"the default listener's certificates", wildcard, `ssls: [{id: s, type: listener}], listeners: [{id: https, port: 443, ssl_ids: [s]}]`, "ssl_ids: the default listener would no longer serve ssl/wild"},
		{"the default listener's port", wildcard, `listeners: [{id: https, port: 8443}]`, ""},
		{"a name below a wildcard", wildcard, `ssls: [{id: s, snis: [other.test, A.b.Example.com]}]`, "ssl/s snis[1]: the name is covered by ssl/wild"},
		{"a wildcard below a wildcard", wildcard, `ssls: [{id: s, snis: ["*.b.example.com"]}]`, "is covered"},
		{"the same name on a listener", mutual, `ssls: [{id: s, type: listener, snis: [api.example.com]}]`, "is covered by ssl/mtls"},
		{"a wildcard above a name", mutual, `ssls: [{id: s, snis: ["*.example.com"]}]`, ""},
		{"the wildcard's domain", wildcard, `ssls: [{id: s, snis: [example.com, badexample.com]}]`, ""},
		{"beside the default certificate", `ssls: [{id: all, OWNED, snis: ["*"]}]`, `ssls: [{id: s, snis: [a.test]}]`, ""},
		{"a disabled ssl", wildcard, `ssls: [{id: s, snis: [a.example.com], status: 0}]`, ""},
		{"a renewal", `ssls: [{id: wild, OWNED, snis: ["*.test"]}, {id: s, snis: [a.test], cert: old}]`, `ssls: [{id: s, snis: [a.test], cert: new}]`, ""},
		{"an earlier ssl drops its CA", `ssls: [{id: wild, OWNED, snis: ["*.test"]}, {id: s, snis: [a.test], client: {ca: ca}}]`, `ssls: [{id: s, snis: [a.test]}]`, "is covered"},

		{"a longer path", pay, `routes: [{id: r, uri: /pay/card}]`, "route/r uris: " + past + "ip-restriction, key-auth"},
		{"an escaped path", pay, `routes: [{id: r, uri: "/%70ay%5Ccard"}]`, past},
		{"a host", pay, `routes: [{id: r, uri: /*, hosts: [a.test]}]`, past},
		{"the host *", pay, `routes: [{id: r, uri: /*, hosts: ["*"]}]`, past},
		{"a weaker guard", pay, `routes: [{id: r, uri: /pay/card, plugins: {key-auth: {}, ip-restriction: {whitelist: [0.0.0.0/0]}}}]`, past + "ip-restriction"},
		{"the same guards", pay, `routes: [{id: r, uri: /pay/card, plugins: {key-auth: {}, ip-restriction: {whitelist: [10.0.0.1]}}}]`, ""},
		{"a shorter path", pay, `routes: [{id: r, uri: /*}]`, ""},
		{"a lower priority", pay, `routes: [{id: r, uri: /pay/*, priority: -1}]`, ""},
		{"a lower priority with a longer path", pay, `routes: [{id: r, uris: [/pay/*, /pay/card], priority: -1}]`, past},
		{"a disabled route", pay, `routes: [{id: r, uri: /pay/card, status: 0}]`, ""},
		{"a service moves", `services: [{id: s}], routes: [{id: pay, OWNED, uri: /pay/*, plugins: {key-auth: {}}}, {id: r, uri: /card, service_id: s}]`, `services: [{id: s, path_prefix: /pay}]`, past},
		{"a service drops the guard", `services: [{id: s, plugins: {key-auth: {}}}], routes: [{id: pay, OWNED, uri: /pay/*, plugins: {key-auth: {}}}, {id: r, uri: /pay/card, service_id: s}]`, `services: [{id: s}]`, past},
		{"an earlier route stays in place", `routes: [{id: pay, OWNED, uri: /pay/*, plugins: {key-auth: {}}}, {id: r, uri: /pay/card}]`, `routes: [{id: r, uri: /pay/card, desc: new}]`, ""},
		{"a tie", status, `routes: [{id: r, uri: /status, priority: 5}]`, "route/r uris: matches the same requests as route/status"},
		{"a higher priority", status, `routes: [{id: r, uri: "/users/:name", priority: 6}]`, "matches the same requests"},
		{"no tie by priority", status, `routes: [{id: r, uri: /status}]`, ""},
		{"no tie by method", status, `routes: [{id: r, uri: /status, priority: 5, methods: [POST]}]`, ""},
		{"a tie of namesakes", `services: [{name: a, OWNED, routes: [{name: u, OWNED, uris: [/u]}]}]`, `services: [{name: b, routes: [{name: u, uris: [/u]}]}]`, "as route/a/u of"},

		{"a consumer's restriction", pay, `consumers: [{username: ann, plugins: {ip-restriction: {whitelist: [0.0.0.0/0]}}}]`, "plugins.ip-restriction: would replace the plugin of route/pay"},
		{"a consumer group's restriction", pay, `consumer_groups: [{id: g, plugins: {ip-restriction: {_meta: {disable: true}}}}]`, "would replace"},
		{"a consumer's key", pay, `consumers: [{username: ann, plugins: {key-auth: {key: k}, ua-restriction: {}}}]`, ""},
		{"a consumer's restriction beside a ban", ban, `consumers: [{username: ann, plugins: {ip-restriction: {}}}]`, ""},
		{"a route without consumers", `routes: [{id: r, OWNED, uri: /, plugins: {ip-restriction: {}}}]`, `consumers: [{username: ann, plugins: {ip-restriction: {}}}]`, ""},
		{"a rule gives it consumers", `routes: [{id: r, OWNED, uri: /, plugins: {ip-restriction: {}}}], consumers: [{username: ann, plugins: {ip-restriction: {}}}]`, `global_rules: {key-auth: {}}`, "would let the ip-restriction of consumers replace"},

		{"a route under a service", `services: [{id: s, OWNED}]`, `routes: [{id: r, uri: /, service_id: s}]`, "route/r service_id: refers to service/s"},
		{"an earlier route under a service", `services: [{id: s, OWNED}], routes: [{id: r, uri: /, service_id: s}]`, `routes: [{id: r, uri: /new, service_id: s}]`, "refers to service/s"},
		{"a credential under a consumer", token, `credentials: [{id: c, consumer: partner, plugins: {key-auth: {key: k}}}]`, "refers to consumer/partner"},
		{"joining a consumer group", `consumer_groups: [{id: g, OWNED}]`, `consumers: [{username: ann, group_id: g}]`, "group_id: refers to consumer_group/g"},
		{"a listener's ssl", wildcard, `listeners: [{id: l, port: 1, protocol: https, ssl_ids: [wild]}]`, "refers to ssl/wild"},
		{"a split", `upstreams: [{id: u, OWNED, nodes: []}]`, `routes: [{id: r, uri: /, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: u}]}]}}}]`, "refers to upstream/u"},
		{"an earlier reference", `upstreams: [{id: u, OWNED, nodes: []}], routes: [{id: r, uri: /, upstream_id: u}]`, `routes: [{id: r, uri: /new, upstream_id: u}]`, ""},
		{"an upstream hides a service's", `services: [{id: s, OWNED, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: u}]}]}}}]`, `upstreams: [{id: u, nodes: []}]`, "service/s of the owner platform refers to this id"},
		{"a route with a service's id", `services: [{id: s, OWNED}], routes: [{id: r, OWNED, uri: /a, service_id: s}]`, `routes: [{id: s, uri: /b}]`, ""},

		{"a secret", token, `routes: [{id: r, uri: /, plugins: {p: {a: "$secret://vault/1/partner/key"}}}]`, "route/r : uses a secret of consumer/partner"},
		{"its other spelling", token, `routes: [{id: r, uri: /, plugins: {p: {a: "$secret://vault/1//partner/key"}}}]`, "uses a secret"},
		{"the whole secret", token, `routes: [{id: r, uri: /, plugins: {p: {a: "$secret://vault/1/partner"}}}]`, "uses a secret"},
		{"another secret", token, `routes: [{id: r, uri: /, plugins: {p: {a: "$secret://vault/1/partner/other"}}}]`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := change(t, c.before, c.change)
			for _, req := range []ownership.Request{{}, {Owner: "team"}, {EditsAll: true}} {
				problems := ownership.Check(req, d)
				if got := summary(problems); len(problems) != min(len(c.want), 1) || !strings.Contains(got, c.want) || (got != "" && problems[0].Hint == "") {
					t.Errorf("%+v:\ngot  %s\nwant %s", req, got, c.want)
				}
			}
			for _, req := range []ownership.Request{{Owner: "platform"}, {Owner: "security", EditsAll: true}} {
				if problems := ownership.Check(req, d); len(problems) > 0 {
					t.Errorf("%+v is refused: %s", req, summary(problems))
				}
			}
		})
	}
}

func TestCheck_AnOwnedObjectRefersOnlyToItsOwners(t *testing.T) {
	const upstream, route = `upstreams: [{id: u, nodes: []}]`, `routes: [{id: r, OWNED, uri: /, upstream_id: u}]`
	const ownedUpstream = `upstreams: [{id: u, OWNED, nodes: []}]`
	for _, c := range []struct{ before, change, want string }{
		{upstream, route, "route/r upstream_id: upstream/u does not belong to the owner platform, so others could change it"},
		{upstream, ownedUpstream + ", " + route, ""},
		{ownedUpstream + ", " + route, upstream, "upstream/u : route/r of the owner platform refers to this id"},
		{ownedUpstream + ", " + route, upstream + `, routes: [{id: r, uri: /, upstream_id: u}]`, ""},
	} {
		if got := summary(ownership.Check(ownership.Request{Owner: "platform", EditsAll: true}, change(t, c.before, c.change))); got != c.want {
			t.Errorf("%s, then %s:\ngot  %s\nwant %s", c.before, c.change, got, c.want)
		}
	}
}

func TestCheck_CodeDoesNotCrossOwners(t *testing.T) {
	const owned, unowned = `custom_plugins: [{id: base, OWNED, source: access}]`, `custom_plugins: [{id: base, source: access}]`
	const requirer, crosses = `custom_plugins: [{id: p, source: access +base}]`, ": custom_plugin/base has another owner than this object"
	const both = `custom_plugins: [{id: base, source: access}, {id: p, source: access +base}]`
	for _, c := range []struct{ before, change, want string }{
		{owned, `routes: [{id: r, uri: /, plugins: {base: {}}}]`, "route/r plugins.base" + crosses},
		{unowned, `routes: [{id: r, OWNED, uri: /, plugins: {base: {}}}]`, "route/r plugins.base" + crosses},
		{owned, `routes: [{id: r, OWNED, uri: /, plugins: {base: {}}}]`, ""},
		{owned, requirer, "custom_plugin/p source" + crosses},
		{both, owned, "custom_plugin/base : custom_plugin/p has no owner, and could no longer use this code"},
		{both, `custom_plugins: [{id: base, OWNED, source: access}, {id: p, source: log +base}]`, "custom_plugin/p source" + crosses},
		{both, `custom_plugins: [{id: p, OWNED, source: access +base}]`, "custom_plugin/p source" + crosses},
		{both, strings.ReplaceAll(both, "source", "OWNED, source"), ""},
		{strings.ReplaceAll(both, "source", "OWNED, source"), unowned, "custom_plugin/base : custom_plugin/p of the owner platform refers to this id"},
		{requirer, owned, ""},
		{strings.Replace(both, "base, source", "base, OWNED, source", 1), `custom_plugins: [{id: p, source: log +base}]`, ""},
	} {
		if got := summary(ownership.Check(ownership.Request{Owner: "platform", EditsAll: true}, change(t, c.before, c.change))); got != c.want {
			t.Errorf("%s, then %s:\ngot  %s\nwant %s", c.before, c.change, got, c.want)
		}
	}
}

func TestCheck_AClaimNeedsItsChallenges(t *testing.T) {
	const onPort80 = `stream_routes: [{id: web, server_port: 80}]`
	for _, c := range []struct{ before, change, want string }{
		{onPort80, claimed, "stream_route/web"},
		{`listeners: [{id: http, port: 81}, {id: l, port: 9080, protocol: tcp}]`, claimed, "listener/l"},
		{rawHost, claimed, "xds_resource/raw"},
		{rawHost + `, ssls: [{id: shop, snis: [shop.test], acme: le}]`, claimed, "xds_resource/raw"},
		{rawHost + ", " + claimed, strings.Replace(claimed, "acme", "desc: new, acme", 1), ""},
		{stream, claimed, ""},
		{strings.Replace(onPort80, "web", "web, OWNED", 1), claimed, ""},
		{onPort80, `ssls: [{id: shop, snis: [shop.test], acme: le}]`, ""},
	} {
		if c.want != "" {
			c.want = "ssl/shop acme: " + c.want + " could take its HTTP-01 challenges"
		}
		if got := summary(ownership.Check(ownership.Request{Owner: "platform", EditsAll: true}, change(t, c.before, c.change))); got != c.want {
			t.Errorf("%s, then %s:\ngot  %s\nwant %s", c.before, c.change, got, c.want)
		}
	}
}

func TestCheck_AWaiverCoversOnlyTheNamedOwner(t *testing.T) {
	d := change(t, ban, `global_rules: [{id: own, labels: {muster/owner: team}, plugins: {ip-restriction: {}}}]`, proxies)
	if got := summary(ownership.Check(ownership.Request{Owner: "team"}, d)); !strings.Contains(got, "global_rule/ban") {
		t.Errorf("got %q", got)
	}
}

func TestCheck_ManyOwnedRoutesAreFoundByTheIndex(t *testing.T) {
	var routes []string
	for i := range 300 {
		routes = append(routes, fmt.Sprintf("{id: r%d, OWNED, uri: /%[1]d/*, plugins: {key-auth: {}}}", i))
	}
	d, asked := change(t, "routes: ["+strings.Join(routes, ", ")+"]", `routes: [{id: new, uri: /99/a}]`), 0
	d.Find = func([]string) iter.Seq[*state.Entry] { asked++; return d.After.Entries() }
	if got := summary(ownership.Check(ownership.Request{}, d)); asked != 1 || !strings.Contains(got, "route/r99 ") {
		t.Errorf("%d searches: %s", asked, got)
	}
}

func TestGaps(t *testing.T) {
	const tenant = `routes: [{id: r, uri: /*}], consumers: [{username: ann}], global_rules: {ip-restriction: {whitelist: [10.0.0.1]}}`
	longerBan := strings.Replace(ban, "10.0.0.66", "10.0.0.66, 10.0.0.67", 1)
	for _, c := range []struct{ name, before, change, want string }{
		{"an ordinary ban", tenant, ban, ""},
		{"stream routes and raw resources", stream + ", " + raw, ban, "global_rule/ban : does not apply to the traffic of these objects: stream_route/db, xds_resource/raw"},
		{"an admitted consumer of others", `consumers: [{username: acme}, {username: ann}]`, partners, "admitted objects: consumer/acme"},
		{"a client CA", tenant, mutual, "protects only its host names"},
		{"a rewritten header", `routes: [{id: r, uri: /, ` + newAgent + `}]`, agents, "after these objects have changed them: route/r"},
		{"a service that gets all headers", tenant, `global_rules: [{id: g, OWNED, plugins: {opa: {host: "http://opa", policy: p}}}]`, "sees the headers as"},
		{"earlier code", stamp + `, routes: [{id: r, uri: /, ` + early + `}, {id: late, uri: /late, ` + late + `}]`, agents, "answer requests first: service/s, route/r"},
		{"earlier code beside a ban", stamp, ban, ""},
		{"the owner's code moves behind it", strings.Replace(checker, "rewrite access", "rewrite", 1) + `, routes: [{id: r, uri: /, ` + early + `}]`, `custom_plugins: [{id: check, OWNED, source: access}]`, "first: route/r"},
		{"global code beside a guarded route", `global_rules: [{id: g, ` + late + `}]`, `routes: [{id: p, OWNED, uri: /p, plugins: {csrf: {}}}]`, "requests of the owner's routes: global_rule/g"},
		{"a route for consumers", tenant, `routes: [{id: p, OWNED, uri: /pay, plugins: {key-auth: {}}}]`, "route/p : accepts the consumers that others create"},
		{"a consumer that is anonymous for others", asVIP, vip, "as their anonymous_consumer: route/r"},
		{"another consumer", asVIP, `consumers: [{username: other, OWNED}]`, ""},
		{"a route for some consumers", tenant, `routes: [{id: p, OWNED, uri: /pay, plugins: {key-auth: {}, consumer-restriction: {whitelist: [a]}}}]`, ""},
		{"many of them", `stream_routes: [{id: a}, {id: b}, {id: c}, {id: d}, {id: e}]`, ban, "stream_route/a, stream_route/b, stream_route/c, and more"},
		{"several guards", stream + `, ssls: [{id: mtls, OWNED, snis: [a.test], client: {ca: old}}]`, mutual + ", " + ban, "stream_route/db"},
		{"the owner's stream route", `stream_routes: [{id: a, OWNED}]`, ban, ""},
		{"real-ip", ban + `, services: [{id: s, ` + realIP + `}]`, longerBan, "in these objects: service/s"},
		{"proxies at the first ban", proxies, ban, "in these objects: settings"},
		{"proxies at a later ban", proxies + ", " + ban, longerBan, ""},
		{"metadata", `plugin_metadata: {http-logger: {}, file-logger: {}}`, logger, "global rules: plugin_metadata/http-logger"},
		{"a sampler", `services: [{id: s, plugins: {opentelemetry: {}}}]`, tracer, "that of these objects: service/s"},
		{"an ssl below", `ssls: [{id: s, snis: [a.example.com]}, {id: t, snis: [a.test]}]`, wildcard, "that the owner's cover: ssl/s"},
		{"a listener's ssl", tenant, `ssls: [{id: s, OWNED, type: listener, snis: [a.test], client: {ca: ca}}]`, "only on its listeners"},
		{"central key-auth", tenant, `global_rules: [{id: g, OWNED, plugins: {key-auth: {}}}]`, "accepts every consumer"},
		{"a private key", tenant, `ssls: [{id: s, OWNED, snis: [a.test], key: k}]`, "ssl/s : has a secret, which every data plane"},
		{"its rotation", `ssls: [{id: s, OWNED, snis: [a.test], key: k}]`, `ssls: [{id: s, OWNED, snis: [a.test], key: new}]`, ""},
		{"a shared secret", `routes: [{id: r, uri: /, plugins: {p: {a: "$secret://vault/1/partner/key"}}}]`, token, "can pass it on: route/r"},
		{"a route below", `routes: [{id: pay, OWNED, uri: /old, plugins: {key-auth: {}}}, {id: r, uri: /pay/card}, {id: s, uri: /*}]`, pay, "past their guards: route/r"},
		{"a consumer's restriction", `routes: [{id: pay, OWNED, uri: /old, plugins: {key-auth: {}}}], consumers: [{username: ann, plugins: {ip-restriction: {}}}]`, pay, "with their own: consumer/ann"},
		{"a take-over", `services: [{id: s}], routes: [{id: r, uri: /, service_id: s}]`, `services: [{id: s, OWNED}]`, "taken over: route/r"},
		{"a change without the owner's objects", ban + ", " + stream, `routes: [{id: r, uri: /}]`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			warnings := ownership.Gaps(ownership.Policy{Owner: "platform"}, change(t, c.before, c.change))
			if got := summary(warnings); len(warnings) != min(len(c.want), 1) || !strings.Contains(got, c.want) || (got != "" && !warnings[0].Warning) {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}
