package plugin

import (
	"math"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func config(t testing.TB, text string) *structpb.Struct {
	t.Helper()
	r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_PLUGIN_METADATA, []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return r.GetPluginMetadata().GetMetadata()
}

// A configuration that is refused names the field and says why.
func TestCheck_Problems(t *testing.T) {
	for _, c := range []struct {
		plugin string
		where  resource.Where
		config string
		want   []string // path: code: part of the message
	}{
		{"nope", resource.WhereRoute, `{}`, []string{`: unknown: unknown plugin "nope"`}},
		{"request-validation", resource.WhereRoute, `{body_schema: {type: 7}}`, []string{"body_schema: invalid: is not a valid JSON Schema"}},
		{"request-validation", resource.WhereRoute, `{body_schema: {$ref: "other.json"}}`, []string{"body_schema: invalid: no URLLoader"}},
		{"response-rewrite", resource.WhereRoute, `{filters: [{regex: "(?=a)", replace: b}]}`, []string{"filters[0].regex: invalid: unsupported Perl syntax"}},
		{"opa", resource.WhereRoute, `{host: "opa:8181", policy: p}`, []string{"host: invalid: not a valid URL"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, use_jwks: true, client_id: a}`, []string{"discovery: required: is required"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, discovery: "https://x.auth0.com", client_id: a}`, []string{"introspect: required: is the default with bearer_only"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, discovery: "https://x.auth0.com", use_jwks: true}`, []string{"client_id: required: tokens of other applications"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, discovery: "https://x.auth0.com", use_jwks: true, claim_validator: {audience: {match_with_client_id: false}}}`, nil},
		{"openid-connect", resource.WhereRoute, `{discovery: "https://x.auth0.com"}`, []string{"client_id: required: for a login", "client_secret: required: for a login"}},
		{"openid-connect", resource.WhereRoute, `{discovery: "https://id.test", client_id: a, client_secret: b, redirect_uri: "/a?b", logout_path: bye, scope: email}`, []string{
			"redirect_uri: invalid: neither a path nor a URL", "logout_path: invalid: not a path", "scope: invalid: lacks openid",
		}},
		{"openid-connect", resource.WhereRoute, `{discovery: "https://x.auth0.com", client_id: a, client_secret: b, redirect_uri: /logout, unauth_action: x, token_endpoint_auth_method: private_key_jwt, session: {secret: short, storage: redis}, set_refresh_token_header: true, post_logout_redirect_uri: "https://a.test/?x=%20"}`, []string{
			"logout_path: conflict: path of redirect_uri", "post_logout_redirect_uri: invalid: not a plain URL", "session.secret: invalid: at least 16", "unauth_action: unsupported: not a valid action",
			"token_endpoint_auth_method: unsupported: only the client secret", "session.storage: unsupported: browser's cookies", "set_refresh_token_header: unsupported: does not forward",
		}},
		{"openid-connect", resource.WhereGlobalRule, `{discovery: "https://x.auth0.com"}`, []string{"bearer_only: unsupported: needs a route"}},
		{"csrf", resource.WhereRoute, `{name: host}`, []string{"key: required: is required"}},
		{"csrf", resource.WhereRoute, `{key: x, name: host}`, []string{"name: invalid: cannot be used"}},
		{"real-ip", resource.WhereRoute, `{source: arg_realip, trusted_addresses: [x]}`, []string{"source: unsupported: read from a header", "trusted_addresses[0]: invalid: neither"}},
		{"real-ip", resource.WhereGlobalRule, `{source: http_x_real_ip}`, []string{"trusted_addresses: required: is required"}},
		{"real-ip", resource.WhereGlobalRule, `{source: http_x_forwarded_for, recursive: true, trusted_addresses: [10.0.0.1]}`, []string{"recursive: unsupported: only count proxies"}},
		{"consumer-restriction", resource.WhereGlobalRule, `{type: consumer_group_id, whitelist: [a]}`, []string{"type: unsupported: do not know"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, use_jwks: true, client_id: a, discovery: "http://user:word@id.test"}`, []string{"discovery: invalid: not a valid"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, client_id: a, discovery: "https://id.test", jwks_uri: /keys}`, []string{"jwks_uri: invalid: not a valid"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, client_id: a, use_jwks: true, discovery: "https://id.test"}`, []string{"discovery: unsupported: keys are expected at https://id.test/.well-known/jwks.json"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, use_jwks: true, client_id: a, discovery: "https://login.microsoftonline.com/common/v2.0"}`, []string{"claim_validator.issuer.valid_issuers: required: all tenants share the same keys"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, client_id: a, public_key: x}`, []string{"public_key: invalid: not PEM-encoded"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, use_jwks: true, discovery: "https://x.auth0.com", required_scopes: [a], claim_validator: {audience: {match_with_client_id: true}}}`,
			[]string{"client_id: required: with match_with_client_id"}},
		{"openid-connect", resource.WhereRoute, `{bearer_only: true, use_jwks: true, discovery: "https://x.auth0.com", claim_validator: {audience: {match_with_client_id: true}}}`, []string{"client_id: required: with match_with_client_id"}},
		{"forward-auth", resource.WhereRoute, `{uri: auth.test, request_headers: [Cookie, Host], client_headers: [Content-Length]}`,
			[]string{"uri: invalid: not a valid", "request_headers[1]: unsupported: cannot be forwarded", "client_headers[0]: unsupported: cannot be forwarded"}},
		{"jwt-auth", resource.WhereCredential, `{key: k}`, []string{"secret: required: is required for HS256"}},
		{"jwt-auth", resource.WhereConsumer, `{key: k, algorithm: RS256, public_key: x}`, []string{"public_key: invalid: not a PEM RSA public key"}},
		{"jwt-auth", resource.WhereConsumer, `{key: k, algorithm: ES512, public_key: "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n-----END PUBLIC KEY-----"}`, []string{"public_key: invalid: not a PEM P-521 public key"}},
		{"jwt-auth", resource.WhereRoute, `{claims_to_verify: [nbf]}`, []string{"claims_to_verify: unsupported: exp is verified too"}},
		{"jwt-auth", resource.WhereRoute, `{claims_to_verify: [nbf, exp]}`, nil},
		{"key-auth", resource.WhereRoute, `{anonymous_consumer: guest}`, []string{"anonymous_consumer: unsupported: invalid ones get 401"}},
		{"hmac-auth", resource.WhereRoute, `{validate_request_body: true, max_req_body_size: 1048576, anonymous_consumer: guest}`, nil},
		{"multi-auth", resource.WhereRoute, `{auth_plugins: [{basic-auth: {}}, {key-auth: {}}]}`, []string{"auth_plugins: unsupported: only the first is checked"}},
		{"multi-auth", resource.WhereRoute, `{auth_plugins: [{basic-auth: {anonymous_consumer: guest}}, {jwt-auth: {}}]}`, []string{"auth_plugins[0].basic-auth.anonymous_consumer: unsupported: invalid ones get 401"}},
		{"jwt-auth", resource.WhereRoute, `{header: Host}`, []string{"header: invalid: cannot be used for the token"}},
		{"jwt-auth", resource.WhereGlobalRule, `{}`, []string{": unsupported: cannot be used on a global"}},
		{"multi-auth", resource.WhereRoute, `{auth_plugins: [{key-auth: {header: Authorization}}, {key-auth: {x: 1}}, {ldap-auth: {}}]}`,
			[]string{"auth_plugins[0].key-auth.header: unsupported: other plugins read credentials", "auth_plugins[1].key-auth: conflict: twice", "auth_plugins[2].ldap-auth: unsupported: cannot be combined with other plugins"}},
		{"batch-requests", resource.WhereService, `{}`, []string{": unsupported: does not support the APISIX plugin batch-requests"}},
		{"cors", resource.WhereConsumer, `{}`, []string{": unsupported: cannot be used on a consumer"}},
		{"cors", resource.WhereMetadata, `{}`, []string{": unsupported: no supported metadata"}},
		{"cors", resource.WhereRoute, `{allow_origin: "*"}`, []string{"allow_origin: unknown: unknown field"}},
		{"cors", resource.WhereRoute, `{max_age: "5"}`, []string{"max_age: type: must be an integer"}},
		{"cors", resource.WhereRoute, `{max_age: 1.5}`, []string{"max_age: type: must be an integer"}},
		{"cors", resource.WhereRoute, `{max_age: -2}`, []string{"max_age: invalid: at least -1"}},
		{"cors", resource.WhereRoute, `{allow_credential: true, allow_methods: GET, allow_headers: a}`, []string{"allow_origins: conflict: must not be *"}},
		{"cors", resource.WhereRoute, `{allow_origins_by_regex: ["("]}`, []string{"allow_origins_by_regex[0]: invalid: not a valid RE2 regular expression"}},
		{"cors", resource.WhereRoute, `{allow_origins_by_regex: ["\\Qa.b"]}`, []string{"allow_origins_by_regex[0]: invalid: not a valid RE2 regular expression"}},
		{"cors", resource.WhereRoute, `{allow_methods: "GET,\x01"}`, []string{"allow_methods: invalid: control character"}},
		{"cors", resource.WhereRoute, `{allow_origins_by_regex: []}`, []string{"allow_origins_by_regex: invalid: at least 1"}},
		{"cors", resource.WhereRoute, `{allow_origins_by_metadata: [a]}`, []string{"allow_origins_by_metadata: unsupported: metadata"}},
		{"cors", resource.WhereRoute, `{_meta: {priority: 1, disable: "yes"}}`, []string{"_meta.disable: type: must be a boolean"}},
		{"cors", resource.WhereRoute, `{_meta: {priority: 1, filter: [[arg_a]]}}`, []string{"_meta.filter[0]: invalid: three parts"}},
		{"cors", resource.WhereRoute, `{_meta: {priority: 1}}`, []string{"_meta.priority: unsupported: fixed order"}},
		{"cors", resource.WhereGlobalRule, `{_meta: {filter: [[arg_a, "==", "1"]]}}`, []string{"_meta.filter: unsupported: per route"}},
		{"limit-conn", resource.WhereRoute, `{conn: 1, burst: 0, default_conn_delay: 1, key: server_addr, _meta: {filter: [[arg_a, "==", "1"]]}}`, []string{"_meta.filter: unsupported: upstream"}},
		{"limit-conn", resource.WhereRoute, `{conn: 1, burst: 0, default_conn_delay: 1, key: ssl_cipher}`, []string{"key: unsupported: cannot count by"}},
		{"api-breaker", resource.WhereRoute, `{break_response_code: 501, unhealthy: {http_statuses: [404]}}`, []string{"break_response_code: unsupported: 502", "unhealthy.http_statuses[0]: invalid: at least"}},
		{"proxy-mirror", resource.WhereRoute, `{host: "http://a/b", path: /c, sample_ratio: 0}`, []string{"host: invalid: ", "path: unsupported: path of the request", "sample_ratio: invalid: at least"}},
		{"proxy-mirror", resource.WhereRoute, `{host: "http://a:70000"}`, []string{"host: invalid: no valid port"}},
		{"traffic-split", resource.WhereRoute, `{rules: [{weighted_upstreams: [{upstream_id: 1, upstream: {nodes: []}}, {upstream: {nodes: [], type: x}}]}]}`, []string{"rules[0].weighted_upstreams[0].upstream: conflict: are mutually exclusive", "rules[0].weighted_upstreams[1].upstream.type: invalid: "}},
		{"traffic-split", resource.WhereRoute, `{rules: [{weighted_upstreams: [{response_headers: {add: {x-a: $http_cookie}}}, {response_headers: {remove: ["a b"]}}]}]}`, []string{"rules[0].weighted_upstreams[0].response_headers.add.x-a: unsupported: variables such as $http_cookie", "rules[0].weighted_upstreams[1].response_headers.remove[0]: unsupported: not a valid header name"}},
		{"traffic-split", resource.WhereRoute, `{rules: [{match: [{vars: [[a]]}], weighted_upstreams: [{weight: 0}]}]}`, []string{"rules[0].match[0].vars[0]: invalid: three parts", "rules[0].weighted_upstreams: invalid: no upstream has a weight"}},
		{"traffic-split", resource.WhereRoute, `{rules: [{weighted_upstreams: [{upstream: {nodes: [], scheme: https, tls: {client_cert_id: c}}}]}]}`, []string{"rules[0].weighted_upstreams[0].upstream.tls.client_cert_id: unsupported: is not supported here"}},
		{"redirect", resource.WhereRoute, `{regex_uri: [a, "https://$1.test/"]}`, []string{"regex_uri[1]: unsupported: fixed host"}},
		{"redirect", resource.WhereRoute, `{regex_uri: ["(a)", "/$1"], ret_code: 304}`, []string{"ret_code: unsupported: with regex_uri"}},
		{"limit-conn", resource.WhereRoute, `{conn: 1, burst: 1, default_conn_delay: 1, key: server_addr}`, []string{"burst: unsupported: APISIX delays"}},
		{"request-validation", resource.WhereRoute, `{header_schema: {}, max_req_body_size: 2000000}`, nil},
		{"zipkin", resource.WhereRoute, `{endpoint: "http://z.test", sample_ratio: 1, span_version: 1}`, []string{"span_version: unsupported: no effect"}},
		{"mocking", resource.WhereRoute, `{response_example: "from $remote_addr"}`, []string{"response_example: unsupported: literally"}},
		{"mocking", resource.WhereRoute, `{response_example: "costs $5"}`, []string{`response_example: unsupported: "$5" is sent literally`}},
		{"mocking", resource.WhereRoute, `{response_example: '{"$ref": 1}'}`, []string{`response_example: unsupported: "$ref"`}},
		{"mocking", resource.WhereRoute, `{response_example: "$a ${ a ?? b }"}`, []string{`response_example: unsupported: has a ${...}, but the body takes no variables`}},
		{"mocking", resource.WhereRoute, `{response_example: "$$.a"}`, []string{`response_example: unsupported: "$.a"`}},
		{"mocking", resource.WhereRoute, `{response_example: '5 $, ${} or \$host'}`, nil},
		{"mocking", resource.WhereRoute, `{response_schema: {properties: {a: {type: string, example: $a}}}}`, []string{`response_schema: unsupported: "$a"`}},
		{"mocking", resource.WhereRoute, `{response_example: a, response_schema: {properties: {a: {type: string, example: $a}}}}`, nil},
		{"mocking", resource.WhereRoute, `{response_schema: {type: object}, content_type: "text/xml;charset=utf8"}`, []string{"response_schema: unsupported: generates XML"}},
		{"mocking", resource.WhereRoute, `{}`, []string{"response_example: required: response_schema"}},
		{"request-id", resource.WhereRoute, `{algorithm: nanoid}`, []string{"algorithm: unsupported: UUIDs"}},
		{"limit-count", resource.WhereConsumer, `{count: 1, time_window: 1, rejected_code: 302}`, []string{"rejected_code: unsupported: from 400 on"}},
		{"limit-count", resource.WhereRoute, `{count: 5, time_window: 5}`, nil},
		{"limit-count", resource.WhereRoute, `{count: 5, time_window: 5, window_type: token_bucket, policy: group}`, []string{"window_type: unsupported: need policy local"}},
		{"limit-count", resource.WhereRoute, `{rules: [{count: 1000, time_window: 86400, key: $host}]}`, []string{"rules[0].key: unsupported: capitals"}},
		{"ip-restriction", resource.WhereRoute, `{}`, []string{": conflict: exactly one of whitelist, blacklist"}},
		{"ip-restriction", resource.WhereRoute, `{whitelist: [10.0.0.1], blacklist: [10.0.0.2]}`, []string{": conflict: exactly one of"}},
		{"ip-restriction", resource.WhereRoute, `{whitelist: [10.0.0.1, 10.0.0.0/33]}`, []string{"whitelist[1]: invalid: neither an IP address nor a CIDR range"}},
		{"ip-restriction", resource.WhereRoute, `{blacklist: ["fe80::1%eth0"]}`, []string{"blacklist[0]: invalid: neither an IP address nor a CIDR range"}},
		{"ip-restriction", resource.WhereGlobalRule, `{whitelist: [10.0.0.1], message: "", response_code: 405}`, []string{"message: invalid: at least 1", "response_code: invalid: 403, 404"}},
		{"ua-restriction", resource.WhereRoute, `{denylist: [bot, "(?=a)"]}`, []string{"denylist[1]: invalid: RE2"}},
		{"ua-restriction", resource.WhereRoute, `{}`, []string{":: conflict: exactly one of"}},
		{"referer-restriction", resource.WhereRoute, `{whitelist: ["https://a"]}`, []string{"whitelist[0]: invalid: must match"}},
		{"uri-blocker", resource.WhereRoute, `{block_rules: [a], rejected_code: 500}`, []string{"rejected_code: unsupported: fixed in the listener"}},
		{"consumer-restriction", resource.WhereGlobalRule, `{type: service_id, whitelist: [a]}`, []string{"type: unsupported: do not know the route"}},
		{"consumer-restriction", resource.WhereRoute, `{}`, []string{":: required: whitelist, blacklist or allowed_by_methods"}},
		{"key-auth", resource.WhereRoute, `{header: "", anonymous_consumer: "b b", realm: "a'b"}`, []string{"anonymous_consumer: invalid: must match", "header: invalid: at least 1", "realm: invalid: must match"}},
		{"basic-auth", resource.WhereCredential, `{username: "a:b"}`, []string{"password: required: is required", "username: invalid: must match"}},
		{"basic-auth", resource.WhereCredential, `{username: a, password: "$env://WORD"}`, []string{"password: unsupported: a reference is not resolved"}},
		{"key-auth", resource.WhereRoute, `{header: "a b", query: "a)b"}`, []string{"header: invalid: not a valid header name", "query: unsupported: a key in this query parameter"}},
		{"key-auth", resource.WhereService, `{header: X-Muster-Key, query: "a%b"}`, []string{"header: unsupported: a key in this header", "query: unsupported: a key in this query parameter"}},
		{"key-auth", resource.WhereGlobalRule, `{header: Host}`, []string{"header: unsupported: a key in this header"}},
		{"key-auth", resource.WhereCredential, `{}`, []string{"key: required: is required"}},
		{"key-auth", resource.WhereCredential, `{key: k, header: h}`, []string{"header: unknown: could admit more"}},
		{"key-auth", resource.WhereCredential, `{key: "k\n"}`, []string{"key: invalid: ends with a space or line break"}},
		{"limit-count", resource.WhereRoute, `{count: 0, time_window: 1}`, []string{"count: invalid: greater than 0"}},
		{"limit-count", resource.WhereRoute, `{count: 1}`, []string{"time_window: required: is required"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, policy: redis, rejected_code: 500}`, []string{"redis_host: required: with policy redis"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, rejected_code: 500, window_type: sliding}`, []string{"rejected_code: unsupported: policy local", "window_type: unsupported: Redis"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, policy: redis-sentinel}`, []string{"redis_sentinels: required: with policy", "redis_master_name: required: with policy"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, policy: redis-cluster, redis_cluster_nodes: [a]}`, []string{"redis_cluster_nodes[0]: invalid: host:port"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, policy: redis, redis_host: r, sync_interval: 1}`, []string{"sync_interval: invalid: less than time_window"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, redis_host: r}`, []string{"redis_host: unsupported: no effect"}},
		{"limit-count", resource.WhereService, `{count: 1, time_window: 1, policy: group, key: route_id}`, []string{"key: unsupported: cannot count by"}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {x-a: "$arg_a", set: {x-c: $host}}}`, []string{
			"headers.x-a: unsupported: APISIX ignores", "headers.set.x-c: unsupported: capitals", "headers.x-a: unsupported: not decoded",
		}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {set: {x-b: "${http_b ?? none}"}}}`, []string{"headers.set.x-b: unsupported: default after ??"}},
		{"limit-conn", resource.WhereRoute, `{conn: 1, burst: 0, default_conn_delay: 1, key_type: var_combination, key: "$host ${arg_a ?? b}"}`, []string{"key: unsupported: cannot count by"}},
		{"http-logger", resource.WhereRoute, `{uri: "http://l.test", log_format: {a: "${host}"}}`, []string{"log_format.a: unsupported: no variables in braces"}},
		{"redirect", resource.WhereRoute, `{regex_uri: ["^/a", /b]}`, []string{"regex_uri[1]: unsupported: the path alone"}},
		{"response-rewrite", resource.WhereRoute, `{vars: [[OR, [status, ==, 200], [arg_a, ==, a]]]}`, []string{"vars[0]: unsupported: AND only"}},
		{"response-rewrite", resource.WhereGlobalRule, `{vars: [[status, ==, 200], [arg_a, ==, a]]}`, []string{"vars[1]: unsupported: status only"}},
		{"file-logger", resource.WhereRoute, `{log_format: {a: $bytes_sent, b: $body_bytes_sent}}`, []string{"log_format.a: unsupported: body only"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, key: status}`, []string{"key: unsupported: cannot count by"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, key_type: var_combination, key: plain}`, []string{"key: invalid: names no variable"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, key_type: var_combination, key: "$http_a $http_b $http_c"}`, []string{"key: unsupported: more than two headers"}},
		{"limit-count", resource.WhereRoute, `{count: 1, time_window: 1, key_type: other}`, []string{`key_type: invalid: one of "var"`}},
		{"proxy-rewrite", resource.WhereRoute, `{}`, []string{": required: at least one field"}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {add: {x: {y: 1}}}}`, []string{"headers.add.x: unsupported: must be a string or a number"}},
		{"proxy-rewrite", resource.WhereRoute, `{method: get}`, []string{"method: invalid: must be one of"}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {X-A: "a\x7f"}}`, []string{"headers: invalid: control character"}},
		{"limit-count", resource.WhereConsumer, `{count: 1, time_window: 1, key: $consumer_name}`, []string{"key: unsupported: counted by address"}},
		{"fault-injection", resource.WhereRoute, `{}`, []string{": required: abort or delay"}},
		{"fault-injection", resource.WhereRoute, `{abort: {http_status: 99, body: $uri, vars: []}}`, []string{"abort.http_status: invalid: at least 200", "abort.vars: invalid: at least 1"}},
		{"fault-injection", resource.WhereRoute, `{delay: {duration: 1, vars: [[[arg_a, ==, "1"]], [[arg_a]]]}}`, []string{"delay.vars[1][0]: invalid: three parts"}},
		{"fault-injection", resource.WhereRoute, `{abort: {http_status: 500, body: $uri}}`, []string{"abort.body: unsupported: variable"}},
		{"consumer-restriction", resource.WhereConsumer, `{type: consumer_group_id, whitelist: [a]}`, []string{"type: unsupported: on a consumer"}},
		{"file-logger", resource.WhereRoute, `{path: /etc/passwd, log_format: {a: $nope, b: $request_body, c: $http_}, include_req_body: true}`,
			[]string{"include_req_body: unsupported: not write bodies to files"}},
		{"file-logger", resource.WhereRoute, `{path: /etc/passwd, log_format: {a: $nope, b: $request_body, c: $http_}}`,
			[]string{"path: unsupported: not a file in the data planes' log directory", "log_format.a: unsupported: no variable nope", "log_format.b: unsupported: does not log bodies", "log_format.c: unsupported: no variable http_"}},
		{"file-logger", resource.WhereMetadata, `{path: logs/../x, log_format: {a: 1}}`, []string{"log_format.a: type: must be a string"}},
		{"file-logger", resource.WhereMetadata, `{path: logs/../x}`, []string{"path: unsupported: not a file"}},
		{"file-logger", resource.WhereService, `{path: logs/..}`, []string{"path: unsupported: not a file"}},
		{"file-logger", resource.WhereRoute, `{match: [[[arg_a]]]}`, []string{"match[0][0]: invalid: three parts"}},
		{"file-logger", resource.WhereGlobalRule, `{match: [[[arg_a, ==, "1"]]]}`, []string{"match: unsupported: apply to all requests"}},
		{"opentelemetry", resource.WhereRoute, `{sampler: {name: sometimes}}`, []string{"sampler.name: invalid: one of"}},
		{"opentelemetry", resource.WhereRoute, `{additional_attributes: [uri, nope], additional_header_prefix_attributes: [x-a, x-b-*]}`,
			[]string{"additional_attributes[1]: unsupported: no effect: there is no variable nope", "additional_header_prefix_attributes[1]: unsupported: no effect"}},
		{"opentelemetry", resource.WhereMetadata, `{collector: {address: "a b", request_headers: {X-Key: "50%", "a b": c}}}`,
			[]string{"collector.address: invalid: not the address", "collector.request_headers.X-Key: unsupported: cannot send this header", `collector.request_headers["a b"]: unsupported: cannot send this header`}},
		{"opentelemetry", resource.WhereMetadata, `{trace_id_source: x-request-id, set_ngx_var: true, batch_span_processor: {max_queue_size: 9}}`,
			[]string{"trace_id_source: unsupported: no effect", "set_ngx_var: unsupported: no effect"}},
		{"limit-count", resource.WhereRoute, `{count: 1, rules: [{count: 1, time_window: 1, key: "$http_a"}]}`, []string{"rules: conflict: cannot be combined"}},
		{"limit-count", resource.WhereRoute, `{rules: [{count: 1, time_window: 1, key: "$status"}]}`, []string{"rules[0].key: unsupported: cannot count by"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: x}`, []string{"uri: invalid: must match ^/"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: "/a$arg_c?d=$host"}`, nil},
		{"proxy-rewrite", resource.WhereRoute, `{uri: "/a$status"}`, []string{"uri: unsupported: $status is not supported"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: "/a$"}`, []string{"uri: unsupported: begins no variable"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: "/$http_x_a", headers: {remove: [X-A]}}`, []string{"uri: unsupported: this plugin gives it"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: /a, headers: {X-A: $1}}`, []string{"headers.X-A: unsupported: $1 is not supported"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: /a, regex_uri: [a, b]}`, []string{"regex_uri: conflict: no effect"}},
		{"proxy-rewrite", resource.WhereRoute, `{uri: "/a b"}`, []string{"uri: invalid: not allowed unescaped"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: [a, "/b?c=$0"], headers: {X-A: $0}}`, nil},
		{"redirect", resource.WhereRoute, `{regex_uri: [a, "/b?c=$0"]}`, []string{"regex_uri[1]: unsupported: a query"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: [a]}`, []string{"regex_uri: invalid: at least 2"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: [a, b, "(c", d, e]}`, []string{"regex_uri: invalid: no replacement"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: [a, b, "(c", d]}`, []string{"regex_uri[2]: invalid: RE2"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: ["(?=a)", b]}`, []string{"regex_uri[0]: invalid: RE2"}},
		{"proxy-rewrite", resource.WhereRoute, `{use_real_request_uri_unsafe: true, uri: /a}`, []string{"use_real_request_uri_unsafe: conflict: combined with uri"}},
		{"proxy-rewrite", resource.WhereRoute, `{use_real_request_uri_unsafe: true, regex_uri: ['/a\?b', /c]}`, []string{"regex_uri[0]: unsupported: the query"}},
		{"proxy-rewrite", resource.WhereRoute, `{use_real_request_uri_unsafe: true, regex_uri: ["/a?", "/c?d"]}`, []string{"regex_uri[1]: unsupported: the query"}},
		{"proxy-rewrite", resource.WhereGlobalRule, `{use_real_request_uri_unsafe: true}`, []string{"use_real_request_uri_unsafe: unsupported: only routes and services"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: ["(a)", "/$2"]}`, []string{"regex_uri[1]: unsupported: does not have"}},
		{"proxy-rewrite", resource.WhereRoute, `{regex_uri: ["(a)", "/$arg_x"]}`, []string{"regex_uri[1]: unsupported: variables"}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {set: {Host: a}}}`, []string{"headers.set.Host: unsupported: no effect"}},
		{"loggly", resource.WhereGlobalRule, `{customer_token: t}`, []string{": unsupported: no effect"}},
		{"http-logger", resource.WhereGlobalRule, `{uri: "$env://LOGS", log_format: {a: {b: $cookie_c, n: 1}}}`, nil},
		{"http-logger", resource.WhereRoute, `{uri: "logs:80", match: [[[status, "=", 1]]]}`, []string{"uri: invalid: not a valid", "match[0][0][1]: invalid: operator"}},
		{"http-logger", resource.WhereRoute, `{uri: "http://logs", log_format: {a: {b: $nothing}, c: $resp_body}}`, []string{"log_format.a.b: unsupported: no variable", "log_format.c: unsupported: not captured"}},
		{"syslog", resource.WhereRoute, `{host: logs, port: 514, sock_type: udp, tls: true}`, []string{"tls: conflict: UDP"}},
		{"kafka-logger", resource.WhereRoute, `{brokers: [{host: "kafka:9092", port: 9092}], kafka_topic: t}`, []string{"brokers[0].host: invalid: neither"}},
		{"loki-logger", resource.WhereRoute, `{endpoint_addrs: [loki, "http://ann:secret@loki"], log_labels: {a-b: c}}`, []string{"endpoint_addrs[0]: invalid: not a valid log store URL", "log_labels.a-b: invalid: label"}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {set: {Host: a}, add: {x: "$status"}, remove: ["a b"]}}`,
			[]string{"headers.add.x: unsupported: $status", "headers.remove[0]: unsupported: not a valid header"}},
		{"proxy-rewrite", resource.WhereRoute, `{headers: {add: {x-b: "` + strings.Repeat("b", 16<<10+1) + `"}}}`, []string{"headers: invalid: x-b is 16385 bytes"}},
		{"key-auth", resource.WhereConsumer, `{key: "k\n"}`, []string{"key: invalid: line break"}},
		{"key-auth", resource.WhereCredential, `{key: "k\x7fk"}`, []string{"key: invalid: control character"}},
		{"key-auth", resource.WhereCredential, `{key: "${KEY}"}`, []string{"key: unsupported: a reference is not resolved"}},
		{"key-auth", resource.WhereConsumer, `{key: "$secret://vault/1/key"}`, []string{"key: unsupported: a reference is not resolved"}},
		{"proxy-rewrite", resource.WhereGlobalRule, `{uri: /a, headers: {x: 1}}`, []string{"uri: unsupported: cannot change the path"}},
		{"proxy-rewrite", resource.WhereConsumer, `{uri: /a}`, []string{"uri: unsupported: headers only"}},
		{"proxy-rewrite", resource.WhereConsumerGroup, `{headers: {X-Consumer-Username: root}}`, []string{"headers: invalid: only the gateway"}},
	} {
		t.Run(c.plugin+" "+c.config, func(t *testing.T) {
			problems := Set().Check(c.plugin, c.where, config(t, c.config))
			if len(problems) != len(c.want) {
				t.Fatalf("%d problems:\n%+v", len(problems), problems)
			}
			for _, want := range c.want {
				parts := strings.SplitN(want, ": ", 3)
				found := false
				for _, p := range problems {
					found = found || p.Path == strings.TrimPrefix(parts[0], ":") && p.Code == parts[1] && strings.Contains(p.Message, parts[2])
				}
				if !found {
					t.Errorf("no %q among\n%+v", want, problems)
				}
			}
		})
	}
}

// A group may have these stored. Left out, a key or a global rule would take more with it.
func TestCheck_RefusesMoreThanFaults(t *testing.T) {
	for _, c := range []struct {
		plugin string
		where  resource.Where
		config string
	}{
		{"cors", resource.WhereGlobalRule, `{allow_methods: "GET\x7f"}`},
		{"key-auth", resource.WhereCredential, `{key: "k\n"}`},
		{"proxy-rewrite", resource.WhereGlobalRule, `{headers: {x-a: "` + strings.Repeat("a", 16<<10+1) + `"}}`},
	} {
		given := config(t, c.config)
		if len(Set().Check(c.plugin, c.where, given)) == 0 {
			t.Errorf("%s is admitted", c.plugin)
		}
		if faults := Set().Faults(c.plugin, c.where, given); len(faults) > 0 {
			t.Errorf("%s does not compile: %v", c.plugin, faults)
		}
	}
}

func TestCheck_GoodConfigurations(t *testing.T) {
	for plugin, configs := range map[string][]string{
		"cors":           {`{}`, `{allow_credential: true, allow_origins: "**", allow_methods: "**", allow_headers: "**"}`, `{allow_origins_by_regex: ["\\.example\\.com$"], allow_credential: true, allow_methods: GET, allow_headers: a}`},
		"ip-restriction": {`{whitelist: [10.0.0.1, "::/0"]}`, `{blacklist: [10.0.0.0/8], response_code: 403}`},
		"key-auth":       {`{}`, `{header: x-key, query: k, hide_credentials: true, _meta: {disable: true}}`},
		"limit-count":    {`{count: 1, time_window: 60, policy: local, rejected_code: 429, allow_degradation: false, show_limit_quota_header: true}`, `{count: 1, time_window: 1, key: http_x_y}`, `{count: 1, time_window: 1, key_type: constant, key: x}`},
		"proxy-rewrite":  {`{uri: /a}`, `{headers: {set: {x-a: 1, x-b: "$http_x_c"}}}`},
	} {
		for _, c := range configs {
			for _, where := range []resource.Where{resource.WhereService, resource.WhereRoute, resource.WhereGlobalRule} {
				if where == resource.WhereGlobalRule && strings.Contains(c, "uri") {
					continue
				}
				if problems := Set().Check(plugin, where, config(t, c)); len(problems) > 0 {
					t.Errorf("%s %s on a %s: %+v", plugin, c, where, problems)
				}
			}
		}
	}
}

// Numbers that JSON cannot carry come in by gRPC.
func TestCheck_NumbersOutsideJSON(t *testing.T) {
	for _, n := range []float64{math.NaN(), math.Inf(1), math.Inf(-1), 1e300} {
		for _, plugin := range []string{"limit-count", "cors"} {
			c := &structpb.Struct{Fields: map[string]*structpb.Value{
				"count": structpb.NewNumberValue(n), "time_window": structpb.NewNumberValue(n), "max_age": structpb.NewNumberValue(n),
			}}
			if problems := Set().Check(plugin, resource.WhereRoute, c); len(problems) == 0 {
				t.Errorf("%s takes %v", plugin, n)
			}
		}
	}
}

// A problem never repeats what the user gave for a secret.
func TestCheck_ShowsNoSecrets(t *testing.T) {
	for _, c := range []string{`{key: [hunter2]}`, `{key: hunter2, other: hunter2}`} {
		for _, p := range Set().Check("key-auth", resource.WhereCredential, config(t, c)) {
			if strings.Contains(p.Message+p.Hint+p.Path, "hunter2") {
				t.Errorf("%+v", p)
			}
		}
	}
}

// Every filter that a plugin switches on is in the chain, and global rules switch on the twin
// that it may have.
func TestChain_HasThePluginsFilters(t *testing.T) {
	chain := map[string]bool{}
	for _, f := range Set().Chain() {
		chain[f.Name] = true
	}
	for _, p := range All() {
		compiled := map[resource.Where]int{}
		for _, config := range exampleConfigs(t, p) {
			for where, kind := range map[resource.Where]musterv1.Kind{
				resource.WhereRoute: musterv1.Kind_KIND_ROUTE, resource.WhereGlobalRule: musterv1.Kind_KIND_GLOBAL_RULE,
			} {
				output, problems := Set().Compile(resource.Key{Kind: kind}, []Configured{{Name: p.Name, Config: config, Where: where}})
				if len(problems) == 0 {
					compiled[where]++
				}
				for name := range output.PerFilter {
					ofRules := strings.HasPrefix(name, GlobalPrefix) || where == resource.WhereGlobalRule && !chain[GlobalPrefix+name]
					if !chain[name] || ofRules != (where == resource.WhereGlobalRule) {
						t.Errorf("%s on a %s switches on %q", p.Name, where, name)
					}
				}
			}
		}
		for _, where := range []resource.Where{resource.WhereRoute, resource.WhereGlobalRule} {
			if usable := p.Schemas[where].Unsupported == ""; usable != (compiled[where] > 0) {
				t.Errorf("the example of %s compiles on a %s: %v, want %v", p.Name, where, !usable, usable)
			}
		}
	}
}

// exampleConfigs are the plugin's configurations on services, routes and global rules of
// its example.
func exampleConfigs(t *testing.T, p Plugin) []*structpb.Struct {
	file, problems := resource.DecodeFile(p.Name, []byte(p.Example))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	var configs []*structpb.Struct
	for _, r := range file.Resources {
		for _, plugins := range []map[string]*structpb.Struct{r.GetService().GetPlugins(), r.GetRoute().GetPlugins(), r.GetGlobalRule().GetPlugins()} {
			if config := plugins[p.Name]; config != nil {
				configs = append(configs, config)
			}
		}
	}
	return configs
}

// nginx replaces the first match only; Envoy replaces all. What is emitted makes
// the two the same.
func TestRegexRewrite_FirstMatchOnly(t *testing.T) {
	patterns := []string{`a`, `a+`, `(a)(b)?`, `^/x/(\w+)`, `(\d)$`, `(a|ab)(c|bcd)`, `b*?c`, `(?i)A`}
	templates := []string{`-`, `<$0>`, `$1`, `${1}x`, `\$1`, `/new/$1\`}
	rapid.Check(t, func(t *rapid.T) {
		pattern := rapid.SampledFrom(patterns).Draw(t, "pattern")
		template := rapid.SampledFrom(templates).Draw(t, "template")
		path := "/" + rapid.StringMatching(`[abcdx/1]{0,8}`).Draw(t, "path")
		re := regexp.MustCompile(pattern)
		if _, why := substitution(template, re.NumSubexp(), 0); why != "" {
			t.Skip(why)
		}
		want := path
		if m := re.FindStringSubmatchIndex(path); m != nil {
			want = path[:m[0]] + expand(re, template, path, m) + path[m[1]:]
		}
		regex, replacement := (Regex{pattern, template}).Whole()
		got := envoyRewrite(regexp.MustCompile(regex), replacement, path)
		if got != want {
			t.Errorf("%s of %q by %q is %q (%s, %s), want %q", pattern, path, template, got, regex, replacement, want)
		}
	})
}

// expand fills in nginx's template.
func expand(re *regexp.Regexp, template, path string, m []int) string {
	return regexp.MustCompile(`\$\{?(\d)\}?`).ReplaceAllStringFunc(template, func(v string) string {
		n := int(strings.Trim(v, "${}")[0] - '0')
		if m[2*n] < 0 {
			return ""
		}
		return path[m[2*n]:m[2*n+1]]
	})
}

// envoyRewrite replaces every match as RE2 does, with \1 for groups.
func envoyRewrite(re *regexp.Regexp, replacement, path string) string {
	return re.ReplaceAllStringFunc(path, func(match string) string {
		m := re.FindStringSubmatch(match)
		var b strings.Builder
		for i := 0; i < len(replacement); i++ {
			if replacement[i] != '\\' {
				b.WriteByte(replacement[i])
				continue
			}
			i++
			if replacement[i] == '\\' {
				b.WriteByte('\\')
			} else {
				b.WriteString(m[replacement[i]-'0'])
			}
		}
		return b.String()
	})
}

func TestParseRange(t *testing.T) {
	for text, want := range map[string]string{
		"10.1.2.3": "10.1.2.3/32", "10.1.2.3/8": "10.0.0.0/8", "::ffff:10.1.2.3": "10.1.2.3/32", "::ffff:10.1.2.3/104": "10.0.0.0/8",
		"2001:db8::1": "2001:db8::1/128", "2001:db8::1/32": "2001:db8::/32", "::/0": "::/0", "::ffff:0:0/95": "::fffe:0:0/95",
	} {
		if p, err := ParseRange(text); err != nil || p.String() != want {
			t.Errorf("%s: %v %v, want %s", text, p, err, want)
		}
	}
}

// Of what a stored object holds, Redact hides what the schemas call secret and nothing else.
func TestSchemas_SecretFieldsAreRedacted(t *testing.T) {
	for _, p := range All() {
		for where, schema := range p.Schemas {
			for name, field := range schema.Properties {
				if field.Type != "string" || field.Unsupported != "" {
					continue
				}
				plugins := map[string]*structpb.Struct{p.Name: {Fields: map[string]*structpb.Value{name: structpb.NewStringValue("x")}}}
				r := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Plugins: plugins}}}
				if where == resource.WhereConsumer || where == resource.WhereCredential {
					r.Kind = &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Plugins: plugins}}
				}
				if hidden := resource.HasMask(resource.Redact(r)); hidden != field.Secret {
					t.Errorf("%s on a %s: hidden is %v, x-secret %v", resource.FieldPath(p.Name, name), where, hidden, field.Secret)
				}
			}
		}
	}
}

// A header without its colon is refused, and its value may be a secret.
func TestSchemas_ExcerptsHideHeaders(t *testing.T) {
	for _, headers := range []string{`add: ["X-Token CANARY"]`, `add: [CANARY]`, `set: {X-A: CANARY}`, `sett: {X-A: CANARY}`} {
		for _, name := range []string{"proxy-rewrite", "response-rewrite"} {
			text := "routes:\n  - name: r\n    plugins: {" + name + ": {headers: {" + headers + "}}}\n    unknown: 1\n"
			_, problems := resource.Decoder{Plugins: Set()}.File("f", []byte(text))
			if len(problems) == 0 || problems[0].Excerpt == "" {
				t.Fatalf("%s: %v", headers, problems)
			}
			for _, p := range problems {
				if strings.Contains(p.Excerpt, "CANARY") {
					t.Errorf("%s: %s\n%s", name, p, p.Excerpt)
				}
			}
		}
	}
}

func TestCheck_RefusesLimitsThatADefaultWouldDefeat(t *testing.T) {
	for fields, refused := range map[string]bool{
		`"redis_host": "r"`:                    true,
		`"redis_host": "r", "policy": "local"`: false,
		`"key": "$http_a"`:                     true,
		`"key": "$http_a", "key_type": "var"`:  false,
		`"key": "$remote_addr"`:                false,
	} {
		config := &structpb.Struct{}
		if err := config.UnmarshalJSON([]byte(`{"count": 1, "time_window": 1, ` + fields + `}`)); err != nil {
			t.Fatal(err)
		}
		if problems := Set().Check("limit-count", resource.WhereRoute, config); len(problems) != 1 || problems[0].Warning == refused {
			t.Errorf("%s: got %v, want refused: %t", fields, problems, refused)
		}
	}
}
