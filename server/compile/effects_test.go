package compile_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
)

// effectExample is a group for which a feature makes a difference.
type effectExample struct {
	feature level.Feature
	config  string
	// want are the affected fields as `object field`, joined by commas.
	want string
	// old and remedy are a replacement in config, after which the feature affects nothing.
	old, remedy string
}

func effectExamples() []effectExample {
	const nodes = `nodes: {"10.0.0.1:80": 1}`
	one := func(fields string) string {
		return `routes: [{id: r, uri: /a, upstream: {` + nodes + `}, ` + fields + `}]`
	}
	with := func(plugins string) string { return one(`plugins: {` + plugins + `}`) }
	to := func(upstream, fields string) string {
		return `upstreams: [{id: u, ` + nodes + `, ` + upstream + `}], routes: [{id: r, uri: /a, upstream_id: u, ` + fields + `}]`
	}
	rule := func(plugins string) string { return `, global_rules: [{id: g, plugins: {` + plugins + `}}]` }
	grpc := func(fields string) string {
		return `services: [{id: s, name: s, upstream: {scheme: grpc, ` + nodes + `}}], routes: [{id: r, service_id: s, ` + fields + `}]`
	}
	openID := func(fields string) string {
		return with(`openid-connect: {discovery: "https://id.test/realms/a/.well-known/openid-configuration", client_id: c, ` + fields + `}`)
	}
	const limit, login = `limit-count: {count: 1, time_window: 1`, `client_secret: s, redirect_uri: /a, `
	const multi = `multi-auth: {auth_plugins: [{basic-auth: {}}, {key-auth: {}}]}`
	return []effectExample{
		{
			level.EmptyServices, `upstreams: [{id: u, discovery_type: consul, service_name: a}]`, "upstream/u discovery_type",
			"discovery_type: consul, service_name: a", nodes,
		},
		{
			level.EurekaStatus, `stream_routes: [{id: s, server_port: 9000, upstream: {scheme: tcp, discovery_type: eureka, service_name: a}}]`,
			"stream_route/s upstream.discovery_type", "eureka", "nacos",
		},
		{level.KeptAuthorization, openID(login), "route/r plugins.openid-connect", "redirect_uri", "access_token_in_authorization_header: true, redirect_uri"},
		{
			level.ConfiguredLogoutPages, openID(login), "route/r plugins.openid-connect.post_logout_redirect_uri",
			"redirect_uri", `post_logout_redirect_uri: "https://a.test/", redirect_uri`,
		},
		{level.StandardUserinfo, openID(`bearer_only: true`), "route/r plugins.openid-connect.set_userinfo_header", "bearer_only", "set_userinfo_header: false, bearer_only"},
		{
			level.StandardUserinfo, openID(`bearer_only: true, introspect: true, client_secret: s`), "route/r plugins.openid-connect.set_userinfo_header",
			"bearer_only", "set_userinfo_header: false, bearer_only",
		},
		{level.ClosedConsumerLimits, `consumers: [{username: ann, plugins: {` + limit + `, policy: group}}}]`, "consumer/ann plugins.limit-count.policy", "policy:", "allow_degradation: true, policy:"},
		{
			level.ClosedConsumerLimits, `consumer_groups: [{id: g, plugins: {limit-req: {rate: 1, burst: 0, key: remote_addr, policy: group}}}]`,
			"consumer_group/g plugins.limit-req.policy", "policy:", "allow_degradation: true, policy:",
		},
		{level.FixedWindows, with(limit + `}`), "route/r plugins.limit-count", limit, "limit-req: {rate: 1, burst: 0, key: remote_addr"},
		{level.FixedWindows, one("") + rule(limit+`}`), "global_rule/g plugins.limit-count", "count: 1,", "count: 1, policy: group,"},
		{level.FixedWindows, `consumers: [{username: ann, plugins: {` + limit + `}}}]`, "consumer/ann plugins.limit-count", "count: 1,", "count: 1, policy: group,"},
		{level.BufferedRequests, with(`proxy-control: {request_buffering: true}`), "route/r plugins.proxy-control.request_buffering", "request_buffering: true", ""},
		{
			level.LargeBodies, with(`request-validation: {body_schema: {}, max_req_body_size: 2000000}`), "route/r plugins.request-validation.max_req_body_size",
			"2000000", "1048576",
		},
		{level.LargeBodies, with(`degraphql: {query: "{a}"}, client-control: {max_body_size: 2000000}`), "route/r plugins.client-control.max_body_size", "2000000", "1048576"},
		{
			level.RefusedBypasses,
			`routes: [{id: read, uri: /a, methods: [GET], upstream: {` + nodes + `}}, {id: write, uri: /a, plugins: {key-auth: {}}, upstream: {` + nodes + `}}]`,
			"route/read uris[0]", "methods:", "priority: 1, methods:",
		},
		{level.StrictKeys, with(`key-auth: {}`), "route/r plugins.key-auth", "key-auth", "jwt-auth"},
		{level.StrictKeys, with(multi), "route/r plugins.multi-auth", "key-auth", "jwt-auth"},
		{level.StrictKeys, `consumers: [{username: ann, plugins: {key-auth: {key: a+b}}}]`, "consumer/ann plugins.key-auth.key", "a+b", "a-b"},
		{level.APISIXChallenges, one("") + rule(`key-auth: {}`), "global_rule/g plugins.key-auth", "key-auth", "request-id"},
		{level.BasicSpellings, with(`basic-auth: {}`), "route/r plugins.basic-auth", "basic-auth", "key-auth"},
		{level.TokenChecks, openID(login + `session: {absolute_timeout: 60}`), "route/r plugins.openid-connect.session.absolute_timeout", "absolute_timeout: 60", ""},
		{level.CustomIDs, `consumers: [{username: ann, labels: {custom_id: "7"}}]`, "consumer/ann labels.custom_id", "custom_id", "crm_id"},
		{level.UpstreamHostFirst, to(`pass_host: node`, `plugins: {proxy-rewrite: {host: in.test}}`), "upstream/u pass_host", "host: node", "host: pass"},
		{
			level.UpstreamHostFirst,
			`services: [{id: s, name: s, upstream: {` + nodes + `}, upstreams: [{id: b, name: b, pass_host: node, ` + nodes + `}]}], routes: [{id: r, uri: /a, service_id: s,
			plugins: {proxy-rewrite: {host: in.test}, traffic-split: {rules: [{weighted_upstreams: [{upstream_id: b}]}]}}}]`,
			"service/s upstreams[0].pass_host", "host: node", "host: pass",
		},
		{level.HashFallback, to(`type: chash, key: arg_user`, ""), "upstream/u hash_on", "arg_user", "uri"},
		{level.DecodedRewrites, with(`proxy-rewrite: {regex_uri: ["^/a@(.*)", "/$1"]}`), "route/r plugins.proxy-rewrite.regex_uri[0]", "@", "-"},
		{level.DashedResponseHeaders, with(`response-rewrite: {headers: {set: {x_a: b}}}`), "route/r plugins.response-rewrite.headers", "x_a", "x-a"},
		{
			level.LiteralCORS, with(`cors: {}`), "route/r plugins.cors.allow_headers, route/r plugins.cors.allow_methods, route/r plugins.cors.allow_origins",
			"cors: {", `cors: {allow_origins: "**", allow_methods: "**", allow_headers: "**"`,
		},
		{level.OverwrittenCORS, with(`cors: {allow_origins: "https://a.test", allow_methods: GET, allow_headers: x-a}`), "route/r plugins.cors", "cors: {", "cors: {_meta: {disable: true}, "},
		{level.StrictKeys, one(`status: 0, plugins: {key-auth: {}}`), "route/r plugins.key-auth", "key-auth", "jwt-auth"},
		{level.BareArguments, one(`vars: [[arg_debug, "!", "~~", ".*"]]`), "route/r vars[0]", ".*", "x"},
		{level.BareArguments, one(`vars: [["arg_a[]", "~~", ".*"]]`), "route/r vars[0]", ".*", "x"},
		{level.SchemaDefaults, with(`request-validation: {body_schema: {properties: {a: {default: 1}}}}`), "route/r plugins.request-validation.body_schema", "default: 1", ""},
		{level.ArrivedHeaders, one(`vars: [[http_x_forwarded_for, "==", a]]`), "route/r vars[0]", "http_x_forwarded_for", "remote_addr"},
		{level.ArrivedHeaders, one(`vars: [[http_transfer_encoding, "==", chunked]]`), "route/r vars[0]", "transfer", "content"},
		{level.ArrivedHeaders, with(limit + `, key: http_x_forwarded_for}`), "route/r plugins.limit-count.key", "http_x_forwarded_for", "remote_addr"},
		{level.ArrivedHeaders, to(`type: chash, hash_on: header, key: X-Forwarded-For`, ""), "upstream/u key", "X-Forwarded-For", "X-User"},
		{level.ArrivedHeaders, `settings: {trusted_proxies: {addresses: [10.0.0.0/8], header: X-Real-IP}}`, "settings/group trusted_proxies.header", ", header: X-Real-IP", ""},
		{
			level.ArrivedHeaders, one("") + rule(`real-ip: {source: http_x_real_ip, trusted_addresses: [10.0.0.0/8]}`),
			"global_rule/g plugins.real-ip.source", "x_real_ip", "x_forwarded_for",
		},
		{level.LastCookie, one(`vars: [[cookie_a, "==", b]]`), "route/r vars[0]", "cookie_a", "http_a"},
		{level.LastCookie, `plugin_metadata: [{id: http-logger, log_format: {a: $cookie_a}}]`, "plugin_metadata/http-logger metadata.log_format.a", "cookie_a", "http_a"},
		{level.BareArguments, one(`vars: [[arg_wsdl, "==", ""]]`), "route/r vars[0]", `""`, "x"},
		{level.BareArguments, with(`request-validation: {body_schema: {type: object}}`), "route/r plugins.request-validation.body_schema", "body_", "header_"},
		{level.RefusedLineBreaks, one(`vars: [[arg_a, "~~", '^b$']]`), "route/r vars[0]", "$", `\z`},
		{level.RefusedBlindConditions, one(`vars: [[http_te, "==", a]]`), "route/r vars[0]", "http_te", "http_a"},
		{level.PlainLimitKeys, with(limit + `, key: arg_a}`), "route/r plugins.limit-count.key", "arg_a", "http_a"},
		{level.LimitShards, with(limit + `}`), "route/r plugins.limit-count", "count: 1,", "count: 1, policy: group,"},
		{level.RefusedPlainHTTP, `ssls: [{id: c, snis: [a.test], client: {ca: x}}]`, "ssl/c client", "ca: x", "ca: x, allow_plain_http: true"},
		{level.ProxylessRouting, grpc(`uri: /a, plugins: {fault-injection: {abort: {http_status: 503}}}`), "route/r plugins.fault-injection", "scheme: grpc", "scheme: http"},
		{level.ProxylessRouting, grpc(`uri: "/a/:b"`), "route/r uris", ":b", "b"},
		{level.ProxylessRouting, grpc(`uri: /*, vars: [[uri, "==", /a]]`), "route/r vars[0]", "[uri", "[http_a"},
		{
			level.SecretDocuments, with(`openid-connect: {discovery: "$env://URL", client_id: c, bearer_only: true}`), "route/r plugins.openid-connect.discovery",
			"$env://URL", "https://id.test/.well-known/openid-configuration",
		},

		{level.APISIXOrder, with(`key-auth: {}, cors: {}`), "route/r plugins", ", cors: {}", ""},
		{
			level.ClosedConditions, with(`proxy-rewrite: {headers: {set: {X-A: b}}}, ip-restriction: {blacklist: [10.0.0.1], _meta: {filter: [[http_x_a, "==", b]]}}`),
			"route/r plugins.ip-restriction._meta.filter[0]", "http_x_a", "http_x_b",
		},
		{
			level.SingleGlobalAuth, `global_rules: [{id: a, plugins: {key-auth: {}}}, {id: b, plugins: {basic-auth: {}}}]`,
			"global_rule/a plugins.key-auth", "basic-auth", "cors",
		},
		{
			level.OwnersRulesFirst,
			`global_rules: [{id: a, plugins: {proxy-rewrite: {headers: {set: {X-Request-Id: a}}}}}, {id: b, labels: {muster/owner: platform}, plugins: {request-id: {}}}]`,
			"global_rule/a plugins.proxy-rewrite.headers", "X-Request-Id", "X-Trace",
		},
		{level.ClosedSecondAuth, with(`key-auth: {}, basic-auth: {}`), "route/r plugins.key-auth", "key-auth: {}, basic-auth: {}", multi},
		{
			level.ClosedEarlyAnonymous, with(`multi-auth: {auth_plugins: [{basic-auth: {anonymous_consumer: ann}}, {key-auth: {}}]}`) + `, consumers: [{username: ann}]`,
			"route/r plugins.multi-auth.auth_plugins[0].basic-auth.anonymous_consumer", "anonymous_consumer: ann}}, {key-auth: {", "}}, {key-auth: {anonymous_consumer: ann",
		},
		{
			level.ClosedRenaming, with(`key-auth: {}, forward-auth: {uri: "http://10.0.0.2/", upstream_headers: [X-Consumer-Username]}`),
			"route/r plugins.forward-auth.upstream_headers", "X-Consumer-Username", "X-User",
		},
		{
			level.ClosedRewrites,
			with(`key-auth: {}, proxy-rewrite: {uri: /b}, ua-restriction: {allowlist: [app]}`) + `, consumers: [{username: ann, plugins: {proxy-rewrite: {headers: {set: {User-Agent: app}}}}}]`,
			"route/r plugins.proxy-rewrite", "proxy-rewrite: {uri: /b}, ", "",
		},
		{
			level.RefusedForwardedConditions, one(`remote_addrs: [10.0.0.1]`) + rule(`real-ip: {source: http_x_forwarded_for, trusted_addresses: [10.0.0.0/8]}`),
			"global_rule/g plugins.real-ip, route/r remote_addrs", "remote_addrs: [10.0.0.1]", "",
		},
		{level.MultiAuthOrder, with(multi), "route/r plugins.multi-auth.auth_plugins", "{basic-auth: {}}, {key-auth: {}}", "{key-auth: {}}, {basic-auth: {}}"},
		{level.VerifiedProviders, openID(`bearer_only: true`), "route/r plugins.openid-connect.ssl_verify", "bearer_only", "ssl_verify: false, bearer_only"},
		{level.StrictBearer, openID(`bearer_only: true`), "route/r plugins.openid-connect.bearer_only", "bearer_only: true", login},
		{
			level.EncodedClientSecret, openID(`client_secret: a+b, redirect_uri: /a`), "route/r plugins.openid-connect.client_secret",
			"redirect_uri", "token_endpoint_auth_method: client_secret_post, redirect_uri",
		},
		{level.CaseSensitiveReferers, with(`referer-restriction: {whitelist: [A.test]}`), "route/r plugins.referer-restriction.whitelist[0]", "A.test", "a.test"},
		{level.BlockRuleFlags, with(`uri-blocker: {block_rules: ["(?i)a", b]}`), "route/r plugins.uri-blocker.block_rules", "(?i)a", "(?i:a)"},
		{level.BlockRuleBoundaries, with(`uri-blocker: {block_rules: ['\W(\ba|\bb)']}`), "route/r plugins.uri-blocker.block_rules", `(\ba|\bb)`, `\b(a|b)`},
		{level.UserAgentCommas, with(`ua-restriction: {denylist: ["^curl"]}`), "route/r plugins.ua-restriction.denylist", "^", ""},
		{level.CORSWildcardAlone, with(`cors: {allow_origins: "*,https://a.test"}`), "route/r plugins.cors.allow_origins", ",https://a.test", ""},
		{
			level.UncachedRewrites, with(`proxy-rewrite: {headers: {set: {X-A: b}}}, proxy-cache: {cache_key: [$uri, $http_x_a]}`),
			"route/r plugins.proxy-cache.cache_key[1]", "http_x_a", "http_x_b",
		},
		{level.UncachedLimits, with(limit + `}, proxy-cache: {}`), "route/r plugins.proxy-cache.cache_strategy", "cache: {", "cache: {cache_strategy: memory"},
		{level.SharedTLS, `ssls: [{id: a, snis: [a.test]}, {id: b, snis: [b.test]}]`, "ssl/a, ssl/b", ", {id: b, snis: [b.test]}", ""},
		{
			level.SharedManagers, `ssls: [{id: a, snis: [a.test]}, {id: b, snis: [b.test], client: {ca: x}}], ` + with(limit+"}"),
			"route/r plugins, ssl/b", "{id: a, snis: [a.test]}, ", "",
		},
		{
			level.SharedManagers, `ssls: [{id: a, snis: [a.test]}, {id: b, snis: [b.test]}], listeners: [{id: l, port: 8443, protocol: https}]`,
			"ssl/a, ssl/b", "protocol: https", "protocol: https, ssl_ids: [a]",
		},
	}
}

// changeLevel stores a configuration at one level, and compares that with another.
func changeLevel(t *testing.T, config string, from, to level.Level) compile.LevelChange {
	t.Helper()
	s := storeOfLevel(t, uint32(from))
	before, _ := s.commit(stored(t, "{"+config+"}"))
	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: uint32(to)}}})
	change, err := compile.CompareLevels(t.Context(), before, s.group().View())
	if err != nil {
		t.Fatal(err)
	}
	return change
}

func affectedBy(f level.Feature, effects level.Effects) string {
	var fields []string
	for e := range effects {
		if e.Feature == f {
			fields = append(fields, strings.TrimSpace(e.Object.String()+" "+e.Field))
		}
	}
	slices.Sort(fields)
	return strings.Join(fields, ", ")
}

// A feature is checked, general or additive. One that is declared as checked must have a check.
func TestEffects_EachCheckedFeatureHasAnExample(t *testing.T) {
	for _, d := range level.Between(level.Oldest, level.Newest) {
		examples := slices.DeleteFunc(slices.Concat(effectExamples(), codeEffectExamples()), func(e effectExample) bool { return e.feature != d.Feature })
		if checked := d.Feature.Class() == level.Checked; checked != (len(examples) > 0) {
			t.Errorf("%s has %d examples: a feature needs one if and only if it is checked", d.Name, len(examples))
		}
		for _, e := range examples {
			t.Run(d.Name, func(t *testing.T) { checkEffectExample(t, e) })
		}
	}
}

func checkEffectExample(t *testing.T, e effectExample) {
	t.Helper()
	below, at := e.feature.Level()-1, e.feature.Level()
	for _, levels := range [][2]level.Level{{below, at}, {at, below}} {
		if got := affectedBy(e.feature, changeLevel(t, e.config, levels[0], levels[1]).Effects); got != e.want {
			t.Errorf("from level %s to %s it affects %q, want %q, in %s", levels[0], levels[1], got, e.want, e.config)
		}
	}
	// The remedy must be possible before the raise.
	remedied := strings.Replace(e.config, e.old, e.remedy, 1)
	objects := stored(t, "{"+remedied+"}")
	view, _ := storeOfLevel(t, uint32(below)).commit(objects)
	if _, _, problems := compile.Full(view); len(problems) > 0 {
		t.Errorf("level %s refuses %s: %v", below, remedied, problems)
	}
	for _, r := range objects {
		if path := below.GroupLacks(r); path != "" {
			t.Errorf("level %s lacks %s of %s", below, path, remedied)
		}
	}
	if got := affectedBy(e.feature, changeLevel(t, remedied, below, at).Effects); got != "" {
		t.Errorf("it still affects %q in %s", got, remedied)
	}
}

func TestCompareLevels_NamesWhatARaiseCloses(t *testing.T) {
	const closed = `{id: closed, uri: /a, upstream: {nodes: []}, plugins: {key-auth: {}, basic-auth: {}}}`
	const broken = `{id: broken, uri: /b, upstream: {nodes: []}, plugins: {unknown: {}}}`
	faults := changeLevel(t, "routes: ["+closed+", "+broken+"]", level.Third, level.Fourth).Faults
	if len(faults) != 1 || !strings.HasPrefix(faults[0].Message, "route/closed responds with 503: ") {
		t.Errorf("the faults are %s", cmp.Or(faults.Error(), "none"))
	}
}
