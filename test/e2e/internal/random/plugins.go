package random

import (
	"maps"
	"slices"
)

// generator has the configurations of one plugin. %N stands for a number that differs between files,
// so that no file inherits the counters of a limit.
type generator struct {
	configs []string
	// with are plugins that it interacts with. One of them is often added.
	with []string
	// routesOnly is set for plugins that respond to nearly everything, and would hide the others.
	routesOnly bool
	// ofConsumers is set for plugins that consumers and consumer groups get, too.
	ofConsumers bool
}

const (
	toA      = `weighted_upstreams: [{upstream: {nodes: {"127.0.0.1:$a": 1}}}]`
	toC      = `weighted_upstreams: [{upstream: {nodes: {"127.0.0.1:$c": 1}}}]`
	anyDate  = `clock_skew: 3000000000`
	provider = `discovery: "http://127.0.0.1:$idp/realms/test/.well-known/openid-configuration", client_id: shop, bearer_only: true, use_jwks: true`
	refusal  = `functions: ['return function(conf) if ngx.var["http_" .. conf.header] == conf.key then return 403 end end']`
)

var authentications = []string{"key-auth", "key-auth", "basic-auth", "jwt-auth", "hmac-auth", "multi-auth"}

var generators = map[string]generator{
	"api-breaker": {configs: []string{`{break_response_code: 503, unhealthy: {http_statuses: [500], failures: 3}}`}},
	"auth-request": {configs: []string{
		`{uri: "http://127.0.0.1:$policy/original", upstream_headers: [x-role], timeout: 20000}`,
		`{uri: "http://127.0.0.1:$policy/original?from=$$host", method: POST, timeout: 20000}`,
	}, with: []string{"traffic-split", "real-ip", "proxy-rewrite", "limit-count"}},
	"authz-keycloak":   {configs: []string{`{token_endpoint: "http://127.0.0.1:$policy/token", client_id: shop, permissions: [orders], timeout: 20000}`}, with: []string{"openid-connect", "jwt-auth"}},
	"basic-auth":       {configs: []string{`{}`, `{hide_credentials: true}`, `{anonymous_consumer: guest}`}},
	"client-cert-auth": {configs: []string{`{}`}, with: []string{"redirect", "cors"}, routesOnly: true},
	"client-control":   {configs: []string{`{max_body_size: 10}`, `{max_body_size: 100}`}, ofConsumers: true},
	"consumer-restriction": {configs: []string{
		`{whitelist: [ann, guest]}`, `{blacklist: [bob], rejected_code: 404}`, `{allowed_by_methods: [{user: ann, methods: [GET]}]}`,
		`{type: consumer_group_id, whitelist: [gold]}`, `{type: consumer_group_id, blacklist: [gold]}`,
	}, with: authentications, ofConsumers: true},
	"cors":      {configs: []string{`{}`, `{allow_origins: "https://a.test,https://b.test", allow_credential: true, allow_methods: "GET,PUT", allow_headers: x-a}`}, with: authentications},
	"csrf":      {configs: []string{`{key: a-key, name: csrf}`}, with: []string{"proxy-rewrite"}},
	"degraphql": {configs: []string{`{query: "{a}"}`}},
	"fault-injection": {configs: []string{
		`{abort: {http_status: 418, body: broken, percentage: 100}}`, `{abort: {http_status: 500, percentage: 0}}`,
		`{abort: {http_status: 418, vars: [[[arg_page, ==, "2"]], [[http_x_env, ==, prod]]]}, delay: {duration: 0, vars: [[[http_x_env, ==, test]]]}}`,
		`{abort: {http_status: 403, vars: [[[remote_addr, ==, 192.0.2.7]]]}}`,
	}, with: []string{"real-ip"}, routesOnly: true},
	"file-logger": {configs: []string{`{}`, `{match: [[[arg_page, ==, "2"]], [[http_x_env, ==, prod]]]}`}},
	"forward-auth": {configs: []string{
		`{uri: "http://127.0.0.1:$policy/auth", request_headers: [x-token], upstream_headers: [x-role], timeout: 20000}`,
		`{uri: "http://127.0.0.1:$policy/auth", request_headers: [x-token], timeout: 20000}`,
	}, with: []string{"traffic-split", "real-ip", "proxy-rewrite", "limit-count"}},
	"hmac-auth":     {configs: []string{`{` + anyDate + `}`, `{` + anyDate + `, hide_credentials: true}`, `{anonymous_consumer: guest}`}},
	"htpasswd-auth": {configs: []string{`{users: [{username: ann, hash: "$$apr1$$saltsalt$$xx013OFx2cRtDjpNeiZXf."}]}`}, with: []string{"ip-restriction", "proxy-cache", "basic-auth"}},
	"ip-restriction": {configs: []string{
		`{whitelist: [127.0.0.0/24, 192.0.2.66]}`, `{blacklist: [127.9.0.1]}`, `{blacklist: [192.0.2.0/24, "2001:db8::/32"]}`,
	}, with: []string{"real-ip"}, ofConsumers: true},
	"jwt-auth": {configs: []string{`{}`, `{claims_to_verify: [exp]}`, `{header: x-jwt, hide_credentials: true}`, `{anonymous_consumer: guest}`}},
	"key-auth": {configs: []string{`{}`, `{header: x-key, hide_credentials: true}`, `{query: key}`, `{anonymous_consumer: guest}`, `{anonymous_consumer: nobody}`}},
	// Requests are sent one at a time, but one may begin before a data plane has finished the last.
	"limit-conn": {configs: []string{`{conn: 50, burst: 0, default_conn_delay: 0.1, key: remote_addr}`}},
	"limit-count": {configs: []string{
		`{count: 2, time_window: 1%N, key: remote_addr}`, `{count: 2, time_window: 1%N, key: consumer_name, rejected_code: 429}`,
		`{count: 2, time_window: 1%N, key: http_x_role}`,
	}, with: []string{"key-auth", "real-ip", "ip-restriction"}, ofConsumers: true},
	"limit-req": {configs: []string{
		`{rate: 0.001%N, burst: 1, nodelay: true, key: remote_addr}`, `{rate: 0.001%N, burst: 1, nodelay: true, key: consumer_name}`,
	}, with: []string{"key-auth", "real-ip"}, ofConsumers: true},
	"mocking": {configs: []string{`{response_example: mocked, response_status: 202}`}, routesOnly: true},
	"multi-auth": {configs: []string{
		`{auth_plugins: [{basic-auth: {}}, {key-auth: {}}]}`, `{auth_plugins: [{key-auth: {header: x-key}}, {jwt-auth: {}}]}`,
	}},
	"opa": {configs: []string{
		`{host: "http://127.0.0.1:$policy", policy: p, timeout: 20000}`, `{host: "http://127.0.0.1:$policy", policy: p, send_headers_upstream: [x-role], timeout: 20000}`,
	}, with: []string{"traffic-split", "real-ip", "proxy-rewrite"}},
	"openid-connect": {configs: []string{`{` + provider + `, timeout: 20}`}},
	"opentelemetry":  {configs: []string{`{sampler: {name: always_on}, additional_attributes: [arg_page]}`, `{}`}},
	"proxy-cache":    {configs: []string{`{cache_strategy: memory, cache_ttl: 1%N}`}, with: []string{"key-auth", "ip-restriction", "ua-restriction", "forward-auth"}, routesOnly: true},
	"proxy-mirror":   {configs: []string{`{host: "http://127.0.0.1:$policy"}`}},
	"proxy-rewrite": {configs: []string{
		`{headers: {set: {x-a: "1"}, remove: [x-env]}}`, `{headers: {set: {user-agent: bot, x-token: guest}}}`, `{uri: /fixed}`, `{host: up.test}`,
		`{regex_uri: ["^/v1/(.*)", "/v2/$1"]}`, `{regex_uri: ["/users", "/people", "^/v1", "/one"], method: PUT}`,
	}, with: []string{"traffic-split", "ua-restriction", "uri-blocker"}, ofConsumers: true},
	"real-ip": {configs: []string{
		`{source: http_x_client, trusted_addresses: [0.0.0.0/0, '::/0']}`, `{source: http_x_client, trusted_addresses: [127.0.0.1]}`,
		`{source: http_x_forwarded_for, trusted_addresses: [0.0.0.0/0, '::/0']}`,
		`{source: http_x_forwarded_for, trusted_addresses: [127.0.0.1, 10.0.0.0/8], recursive: true}`,
	}, with: []string{"ip-restriction"}},
	"redirect": {configs: []string{
		`{uri: "/moved", ret_code: 302}`, `{http_to_https: true}`, `{regex_uri: ["^/v1/users(.*)", "/people$1"], ret_code: 308}`, `{uri: /moved, append_query_string: true}`,
	}, routesOnly: true},
	"referer-restriction": {configs: []string{`{whitelist: [a.test, "*.example.com"]}`, `{blacklist: ["*.example.com"], bypass_missing: true}`}, ofConsumers: true},
	"request-id":          {configs: []string{`{header_name: x-trace}`}},
	"request-validation":  {configs: []string{`{header_schema: {type: object, required: [x-env]}}`, `{body_schema: {type: object, required: [id]}}`}},
	"response-rewrite": {configs: []string{
		`{headers: {set: {x-b: "2"}, remove: [x-backend-extra]}}`, `{status_code: 418}`, `{body: changed, headers: {set: {content-type: text/x}}}`,
	}},
	"serverless-post-function": {configs: []string{
		`{header: x_role, key: admin, ` + refusal + `}`, `{phase: rewrite, header: x_env, key: prod, ` + refusal + `}`,
	}, with: []string{"forward-auth", "key-auth", "proxy-cache"}},
	"serverless-pre-function": {configs: []string{
		`{header: x_env, key: prod, ` + refusal + `}`, `{phase: rewrite, header: x_env, key: test, ` + refusal + `}`,
	}, with: []string{"proxy-rewrite", "key-auth", "redirect"}},
	"traffic-split": {configs: []string{
		`{rules: [{match: [{vars: [[http_x_env, ==, prod]]}], ` + toC + `}]}`, `{rules: [{match: [{vars: [[arg_page, ==, "2"]]}], ` + toA + `}]}`,
		`{rules: [{match: [{vars: [[http_x_role, ==, admin]]}], ` + toC + `}]}`, `{rules: [{match: [{vars: [[remote_addr, ==, 192.0.2.7]]}], ` + toA + `}]}`,
	}, with: []string{"forward-auth", "real-ip"}},
	"ua-restriction": {configs: []string{`{denylist: [bot]}`, `{allowlist: ["^curl/"], bypass_missing: true}`}, ofConsumers: true},
	"uri-blocker":    {configs: []string{`{block_rules: ["/users", "page=x"]}`, `{block_rules: ["^/V1/.*/orders"], case_insensitive: true}`}, ofConsumers: true},
}

// Plugins returns the names of the plugins that have a generator, sorted.
func Plugins() []string { return slices.Sorted(maps.Keys(generators)) }

// Configs returns the configurations of a plugin, in which the caller replaces %N by four digits.
func Configs(plugin string) []string { return slices.Clone(generators[plugin].configs) }
