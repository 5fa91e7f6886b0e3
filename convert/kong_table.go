package convert

import (
	"slices"
	"strconv"
	"strings"
)

// kongRole says what a plugin's loss would mean.
type kongRole int

const (
	// guards decide who gets in. Any part that is not understood closes the route or consumer.
	guards kongRole = iota
	// limits close the route or consumer if their values cannot be read.
	limits
	// serves is the role of plugins that keep nobody out.
	serves
	// permits let more in, and let none in if any part is not understood.
	permits
)

// keepsOut reports whether an object must be closed without the plugin.
func (r kongRole) keepsOut() bool { return r == guards || r == limits }

// kongFields are fields of a plugin's config that are treated alike. translate reads the carried ones.
type kongFields struct {
	treatment treatment
	// names has spaces between fields, and dots in the names of nested ones.
	names string
	// usual are the values that pass without a note besides an empty one, Kong's default first.
	usual []string
	text  string
}

// kongRow describes a plugin that is converted.
type kongRow struct {
	becomes string
	role    kongRole
	fields  []kongFields
}

// kongTable classifies the fields of all plugins that are converted, as of Kong 3.9. docs/reference/kong-plugins.md
// is generated from it.
func kongTable() map[string]*kongRow {
	carry := func(names, text string) kongFields { return kongFields{carried, names, nil, text} }
	ignore := func(names, text string) kongFields { return kongFields{harmless, names, nil, text} }
	report := func(names, text string, usual ...string) kongFields { return kongFields{reported, names, usual, text} }
	under := func(prefix, names string) string { return prefix + strings.Join(strings.Fields(names), " "+prefix) }
	var (
		anonymous  = carry("anonymous hide_credentials realm", "`anonymous_consumer`, `hide_credentials`, `realm`")
		preflight  = report("run_on_preflight", "preflight requests need credentials unless the route has cors", "true")
		lua        = report("custom_fields_by_lua", "data planes do not run Lua for Kong's API")
		keepalive  = ignore("keepalive", "data planes manage their connections")
		tuning     = "max_entries max_bytes initial_retry_delay max_retry_delay concurrency_limit"
		spans      = ignore(under("queue.", "max_batch_size max_coalescing_delay max_retry_time "+tuning)+" batch_span_count batch_flush_delay connect_timeout send_timeout read_timeout", "data planes batch spans by themselves")
		formats    = "each plugin reads and writes its own trace headers"
		propagated = report("propagation.extract propagation.inject propagation.clear http_response_header_for_traceid", formats)
		redis      = "host port username password database timeout ssl ssl_verify"
		limit      = []kongFields{
			carry("error_code error_message hide_client_headers", "`rejected_code`, `rejected_msg`, `show_limit_quota_header`"),
			carry("header_name sync_rate fault_tolerant", "`key`, `sync_interval`, `allow_degradation`"),
			carry(under("redis.", redis+" connect_timeout read_timeout cluster_nodes cluster_addresses sentinel_nodes sentinel_addresses sentinel_master sentinel_username sentinel_password")+
				" "+under("redis_", redis), "the `redis_` fields"),
			ignore(under("redis.", "send_timeout keepalive_pool_size keepalive_backlog cluster_max_redirections connection_is_proxied sentinel_role"), "data planes manage their connections"),
			report("redis.server_name redis_server_name", "the server name for TLS is the host"),
			report("path", "requests are not counted by their path"),
		}
	)
	return map[string]*kongRow{
		"acl": {"consumer-restriction", guards, []kongFields{
			carry("allow deny whitelist blacklist include_consumer_groups", "lists of consumer groups, one for each combination of ACL groups"),
			carry("hide_groups_header", "consumers set X-Consumer-Groups unless every acl hides it"),
			ignore("always_use_authenticated_groups", "no converted plugin authenticates groups"),
		}},
		"basic-auth": {"basic-auth", guards, []kongFields{
			anonymous,
			{closing, "brute_force_protection.strategy", []string{"off"}, "failed attempts are not counted"},
			ignore("brute_force_protection.redis", "it is unused without a strategy"),
		}},
		"bot-detection": {"ua-restriction", guards, []kongFields{
			carry("deny", "`denylist`; the route or consumer is closed in any case, since Kong's built-in list is not available"),
			report("allow", "the denylist has no exceptions"),
		}},
		"correlation-id": {"request-id", serves, []kongFields{
			carry("header_name echo_downstream", "`header_name`, `include_in_response`"),
			report("generator", "ids are UUIDs", "uuid#counter", "uuid"),
		}},
		"cors": {"cors", permits, []kongFields{
			carry("origins methods headers exposed_headers credentials max_age", "the `allow_` fields, `expose_headers`, `max_age`"),
			report("preflight_continue", "the gateway responds to preflight requests", "false"),
			report("private_network", "responses have no Access-Control-Allow-Private-Network", "false"),
			ignore("allow_origin_absent", "only requests with an Origin get CORS headers"),
		}},
		"file-log": {"file-logger", serves, []kongFields{carry("path", "`path`"), report("reopen", "the file stays open", "false"), lua}},
		"http-log": {"http-logger", serves, []kongFields{
			carry("http_endpoint headers timeout ssl_verify", "`uri`, `headers`, `timeout`, `ssl_verify`"),
			carry("queue.max_batch_size queue.max_coalescing_delay queue.max_retry_time queue_size flush_timeout retry_count", "`batch_max_size`, `buffer_duration`, `max_retry_count`"),
			ignore(under("queue.", tuning)+" content_type", "the logger has its own queue, and sends JSON"),
			report("method", "entries are sent by POST", "POST"), keepalive, lua,
		}},
		"ip-restriction": {"ip-restriction", guards, []kongFields{
			carry("allow deny whitelist blacklist message", "`whitelist`, `blacklist`, `message`"),
			carry("status", "`response_code`: 404, else 403"),
		}},
		"jwt": {"jwt-auth", guards, []kongFields{
			carry("header_names uri_param_names cookie_names", "`header`, `query`, `cookie`: the first name of each"),
			carry("key_claim_name claims_to_verify", "the same fields"),
			carry("secret_is_base64", "`base64_secret` of all credentials; closes if jwt plugins differ in it"),
			{closing, "maximum_expiration", []string{"0"}, "the lifetime of tokens cannot be limited"}, anonymous, preflight,
		}},
		"kafka-log": {"kafka-logger", serves, []kongFields{
			carry("bootstrap_servers topic timeout producer_request_acks security.ssl security.ssl_verify "+under("authentication.", "strategy mechanism user password"), "`brokers`, `kafka_topic`, `timeout`, `required_acks`, `tls`"),
			ignore("keepalive keepalive_enabled cluster_name producer_async producer_async_flush_timeout producer_async_buffering_limits_messages_in_memory "+
				under("producer_request_", "timeout limits_messages_per_request limits_bytes_per_request retries_max_attempts retries_backoff_timeout"), "the logger has its own producer"),
			report("security.certificate_id authentication.tokenauth", "the logger authenticates with a SASL password only", "false"), lua,
		}},
		"key-auth": {"key-auth", guards, []kongFields{
			carry("key_names key_in_header key_in_query", "`header`, `query`: the first name"),
			carry("identity_realms", "closes unless the only scope is `cp`"),
			report("key_in_body", "keys in bodies are not read", "false"), anonymous, preflight,
		}},
		"opentelemetry": {"opentelemetry", serves, []kongFields{
			carry("traces_endpoint endpoint headers resource_attributes", "the plugin's metadata, from the first plugin"),
			carry("sampling_rate", "`sampler`"), spans, propagated,
			report("header_type propagation.default_format", formats, "preserve", "w3c"),
			report("logs_endpoint", "otlp-logger sends logs"),
		}},
		"prometheus": {"prometheus", serves, []kongFields{
			ignore("per_consumer status_code_metrics latency_metrics bandwidth_metrics upstream_health_metrics ai_metrics wasm_metrics", "the set of metrics is fixed"),
		}},
		"rate-limiting": {"limit-count", limits, append([]kongFields{
			carry("second minute hour day month year", "`count` and `time_window`, or `rules`"),
			carry("limit_by policy", "`key`, `policy`"),
		}, limit...)},
		"rate-limiting-advanced": {"limit-count", limits, append([]kongFields{
			carry("limit window_size window_type", "`count` and `time_window`, or `rules`; windows slide only with Redis"),
			carry("identifier strategy", "`key`, `policy`"),
			ignore("dictionary_name lock_dictionary_name disable_penalty", "they tune Kong's counters"),
			report("namespace", "plugins do not share counters"),
			report("consumer_groups enforce_consumer_groups compound_identifier retry_after_jitter_max", "it has no counterpart", "false", "0"),
		}, limit...)},
		"redirect": {"redirect", guards, []kongFields{carry("location keep_incoming_path status_code", "`uri`, `ret_code`")}},
		"request-size-limiting": {"client-control", limits, []kongFields{
			carry("allowed_payload_size size_unit", "`max_body_size`"),
			report("require_content_length", "bodies without Content-Length are accepted up to the limit", "false"),
		}},
		"request-termination": {"mocking", guards, []kongFields{
			carry("status_code message body content_type", "the response; on a consumer, consumer-restriction with 401, 403 or 404"),
			carry("trigger", "`_meta.filter`; closes on a consumer"),
			report("echo", "the response does not repeat the request", "false"),
		}},
		requestTransformer: {"proxy-rewrite", serves, []kongFields{
			carry("remove.headers rename.headers replace.headers add.headers append.headers", "`headers`, `host`; templates may refer to headers; any other value for `Authorization` closes the route"),
			carry("http_method replace.uri", "`method`, `uri`; a template in the URI closes the route"),
			{closing, transformerParts("remove replace", "querystring body"), nil, "only headers can be removed or replaced"},
			report(transformerParts("rename add append", "querystring body"), "only headers can be changed"),
		}},
		"response-transformer": {"response-rewrite", serves, []kongFields{
			carry("remove.headers replace.headers add.headers append.headers", "`headers`"),
			carry("rename.headers", "removes the header, with a note"),
			{closing, transformerParts("remove replace", "json"), nil, "only headers can be removed or replaced"},
			report(transformerParts("rename add append", "json")+" "+transformerParts("remove rename replace add append", "json_types"), "only headers can be changed"),
		}},
		"syslog": {"syslog", serves, []kongFields{
			report("log_level successful_severity client_errors_severity server_errors_severity", "all entries have the severity info", "info"),
			report("facility", "the facility is fixed", "user"), lua,
		}},
		"tcp-log": {"tcp-logger", serves, []kongFields{carry("host port timeout tls tls_sni ssl_verify", "the same fields, and `tls_options`"), keepalive, lua}},
		"udp-log": {"udp-logger", serves, []kongFields{carry("host port timeout", "the same fields"), lua}},
		"zipkin": {"zipkin", serves, []kongFields{
			carry("http_endpoint sample_ratio local_service_name", "`endpoint`, `sample_ratio`, `service_name`"), spans, propagated,
			report("header_type default_header_type propagation.default_format", formats, "preserve", "b3"),
			report("default_service_name static_tags tags_header include_credential traceid_byte_count http_span_name phase_duration_flavor",
				"spans have fixed names and tags", "Zipkin-Tags", "true", "16", "method", "annotations"),
		}},
	}
}

// transformerParts names parts of messages under actions of a transformer. Both lists have spaces between their items.
func transformerParts(actions, parts string) string {
	var names []string
	for _, action := range strings.Fields(actions) {
		for _, part := range strings.Fields(parts) {
			names = append(names, action+"."+part)
		}
	}
	return strings.Join(names, " ")
}

// kongNonGuards are the plugins without a translation that neither restrict access nor respond in place
// of the upstream. Any other, such as a custom one, counts as a guard. Some still close routes: see [kongPlugin.withholds].
var kongNonGuards = strings.Fields(`acme ai-prompt-decorator ai-prompt-template ai-request-transformer ai-response-transformer
	ai-semantic-cache app-dynamics canary datadog exit-transformer forward-proxy graphql-proxy-cache-advanced grpc-gateway grpc-web
	jq loggly proxy-cache proxy-cache-advanced request-transformer-advanced response-transformer-advanced
	route-by-header session statsd statsd-advanced upstream-timeout`)

func (k *kong) roleOf(plugin string) kongRole {
	if row := k.table[plugin]; row != nil {
		return row.role
	}
	if slices.Contains(kongNonGuards, plugin) {
		return serves
	}
	return guards
}

// account treats the fields of a translated plugin as the table says. What is left is unknown: it is
// reported like anything unread, and refuses a guard.
func (k *kong) account(p *kongPlugin, row *kongRow) {
	for _, fields := range row.fields {
		for name := range strings.FieldsSeq(fields.names) {
			path := strings.Split(name, ".")
			v := p.config.get(path[:len(path)-1]...).peek(path[len(path)-1])
			if v == nil || v.empty() {
				continue
			}
			if !v.read || fields.treatment != carried {
				v.plain()
			}
			switch usual := fields.isUsual(v); {
			case fields.treatment == carried:
				k.references(v, func(v *value) {
					if row.role == guards {
						p.refuse(v, "a value is a reference")
					}
				})
			case fields.treatment == reported && !usual:
				k.left(v, "is skipped: "+fields.text, "")
			case fields.treatment == closing && !usual:
				p.refuse(v, fields.text)
			}
		}
	}
	for _, part := range []*value{p.value, p.config} {
		part.unread(func(v *value) {
			decidesAccess := row.role == guards || row.role == permits
			invalidLimit := row.role == limits && v.invalid()
			// A field beside config may limit the requests to which the plugin applies.
			scopesTransformer := p.name == requestTransformer && v.parent == p.value
			if decidesAccess || invalidLimit || scopesTransformer {
				p.refuse(v, notUnderstood(v))
			}
		})
	}
}

func (f kongFields) isUsual(v *value) bool {
	b, isBool := v.asBool()
	return slices.Contains(f.usual, v.text()) || (isBool && slices.Contains(f.usual, strconv.FormatBool(b)))
}
