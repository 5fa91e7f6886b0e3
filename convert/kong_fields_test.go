package convert_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/resource"
)

// fieldClass is what convert makes of a field.
type fieldClass string

const (
	converted     fieldClass = "converted"      // changes the objects, and adds no note
	noted         fieldClass = "noted"          // adds a note
	withoutEffect fieldClass = "without effect" // changes nothing
)

// kongField is a field with a value that is not Kong's default. beside has the other fields that it needs, by path.
type kongField struct {
	path, value string
	class       fieldClass
	beside      string
}

const (
	active  = "upstream.healthchecks.active."
	passive = "upstream.healthchecks.passive."

	withTLS     = "service.protocol: https, "
	withProbes  = active + "healthy: {interval: 5, successes: 1}, " + active + "unhealthy: {interval: 5, http_failures: 3}, "
	withHTTPS   = withProbes + active + "type: https, "
	withPassive = withProbes + passive + "unhealthy: {http_failures: 3}, "
	byHeader    = "upstream.hash_on: header, upstream.hash_on_header: A, "
	sticky      = "upstream.algorithm: sticky-sessions, upstream.sticky_sessions_cookie: a, "
)

// kongFields has every field of Kong's schemas for services, routes, upstreams and targets, including those of Kong
// Enterprise and the lists that files nest in them. A field whose class depends on its value has several rows.
var kongFields = []kongField{
	{"service.id", "s1", withoutEffect, ""},
	{"service.created_at", "1", withoutEffect, ""},
	{"service.updated_at", "1", withoutEffect, ""},
	{"service.name", "other", converted, ""},
	{"service.tags", "[a]", converted, ""},
	{"service.enabled", "false", noted, ""},
	{"service.url", "'http://other:81'", converted, "service.host: other"},
	{"service.protocol", "grpc", converted, ""},
	{"service.protocol", "tcp", noted, ""},
	{"service.host", "b", converted, "upstream: null"},
	{"service.port", "81", converted, "upstream: null"},
	{"service.path", "/base", converted, ""},
	{"service.retries", "1", converted, ""},
	{"service.connect_timeout", "1000", converted, ""},
	{"service.write_timeout", "1000", converted, ""},
	{"service.read_timeout", "1000", converted, ""},
	{"service.client_certificate", "c1", converted, withTLS},
	{"service.tls_verify", "false", converted, withTLS},
	{"service.tls_verify_depth", "1", noted, withTLS},
	{"service.tls_sans", "{dnsnames: [a.test]}", noted, withTLS},
	{"service.ca_certificates", "[c1]", noted, withTLS},
	{"service.plugins", "[{name: key-auth}]", converted, ""},
	{"service.filter_chains", "[{filters: [{name: a}]}]", noted, ""},

	{"route.id", "r1", withoutEffect, ""},
	{"route.created_at", "1", withoutEffect, ""}, // except on the order of routes that tie
	{"route.updated_at", "1", withoutEffect, ""},
	{"route.name", "other", converted, ""},
	{"route.tags", "[a]", converted, ""},
	{"route.service", "{name: s}", withoutEffect, ""}, // within its service
	{"route.protocols", "[https]", converted, "route.https_redirect_status_code: 301"},
	{"route.protocols", "[tcp]", noted, ""},
	{"route.https_redirect_status_code", "302", noted, "route.protocols: [https], route.https_redirect_status_code: 301"},
	{"route.methods", "[GET]", converted, ""},
	{"route.hosts", "[a.test]", converted, ""},
	{"route.paths", "[/other]", converted, ""},
	{"route.headers", "{a: [b]}", converted, ""},
	{"route.snis", "[a.test]", noted, ""},
	{"route.sources", "[{ip: 10.0.0.1}]", noted, ""},
	{"route.destinations", "[{port: 81}]", noted, ""},
	{"route.expression", `'http.path ^= "/other"'`, converted, "route.paths: null"},
	{"route.priority", "9", converted, `route: {name: r, expression: 'http.path ^= "/a"'}, rival: {name: q, expression: 'http.path ^= "/a/b"', protocols: [http], priority: 5}, route.protocols: [http]`},
	{"route.regex_priority", "9", converted, "route.paths: ['~/a.*'], rival: {name: q, paths: ['~/a.+'], protocols: [http], strip_path: false, regex_priority: 5}, route.strip_path: false"},
	{"route.strip_path", "false", converted, ""},
	{"route.path_handling", "v1", converted, "service.path: /base"},
	{"route.preserve_host", "true", converted, ""},
	{"route.request_buffering", "false", withoutEffect, ""}, // bodies are always streamed
	{"route.response_buffering", "false", withoutEffect, ""},
	{"route.plugins", "[{name: key-auth}]", converted, ""},
	{"route.filter_chains", "[{filters: [{name: a}]}]", noted, ""},

	{"upstream.id", "u1", withoutEffect, ""},
	{"upstream.created_at", "1", withoutEffect, ""},
	{"upstream.updated_at", "1", withoutEffect, ""},
	{"upstream.tags", "[a]", withoutEffect, ""},
	{"upstream.name", "other", converted, "service.host: other"},
	{"upstream.slots", "100", withoutEffect, ""},
	{"upstream.host_header", "a.test", converted, ""},
	{"upstream.host_header", "a.test", converted, withProbes + "route.preserve_host: true"},
	{"upstream.client_certificate", "{id: c1}", noted, withTLS},
	{"upstream.use_srv_name", "true", noted, ""},
	{"upstream.algorithm", "least-connections", converted, ""},
	{"upstream.algorithm", "latency", noted, ""},
	{"upstream.algorithm", "sticky-sessions", noted, "upstream.sticky_sessions_cookie: a"},
	{"upstream.sticky_sessions_cookie", "b", converted, sticky},
	{"upstream.sticky_sessions_cookie_path", "/a", converted, sticky},
	{"upstream.hash_on", "ip", converted, ""},
	{"upstream.hash_on", "consumer", converted, ""},
	{"upstream.hash_on", "path", converted, ""},
	{"upstream.hash_on", "uri_capture", noted, ""},
	{"upstream.hash_on", "ip", noted, "upstream.algorithm: least-connections"},
	{"upstream.hash_on_header", "B", converted, byHeader},
	{"upstream.hash_on_cookie", "a", converted, "upstream.hash_on: cookie"},
	{"upstream.hash_on_cookie_path", "/a", converted, "upstream.hash_on: cookie, upstream.hash_on_cookie: a"},
	{"upstream.hash_on_query_arg", "a", converted, "upstream.hash_on: query_arg"},
	{"upstream.hash_on_uri_capture", "a", noted, "upstream.hash_on: uri_capture"},
	{"upstream.hash_fallback", "ip", withoutEffect, byHeader}, // muster's own fallback
	{"upstream.hash_fallback", "cookie", noted, byHeader + "upstream.hash_on_cookie: a"},
	{"upstream.hash_fallback", "consumer", noted, byHeader},
	{"upstream.hash_fallback_header", "B", noted, byHeader + "upstream.hash_fallback: header"},
	{"upstream.hash_fallback_query_arg", "a", noted, byHeader + "upstream.hash_fallback: query_arg"},
	{"upstream.hash_fallback_uri_capture", "a", noted, byHeader + "upstream.hash_fallback: uri_capture"},
	{"upstream.healthchecks", "on", noted, ""},
	{"upstream.healthchecks.threshold", "50", noted, withProbes},

	{active + "type", "https", converted, withProbes},
	{active + "type", "tcp", noted, withProbes + active + "unhealthy.tcp_failures: 3"},
	{active + "type", "grpc", noted, withProbes},
	{active + "type", "http", noted, withTLS + withHTTPS},
	{active + "timeout", "2", converted, withProbes},
	{active + "concurrency", "1", withoutEffect, withProbes},
	{active + "http_path", "/up", converted, withProbes},
	{active + "headers", "{a: [b]}", noted, withProbes},
	{active + "https_sni", "a.test", converted, withHTTPS + "upstream.host_header: a.test"},
	{active + "https_sni", "a.test", noted, withHTTPS},
	{active + "https_sni", "a.test", withoutEffect, withProbes}, // as in Kong
	{active + "https_verify_certificate", "false", converted, withHTTPS},
	{active + "https_verify_certificate", "false", noted, withTLS + withHTTPS},
	{active + "healthy.interval", "9", converted, withProbes},
	{active + "healthy.interval", "0", noted, withProbes},
	{active + "healthy.http_statuses", "[204]", converted, withProbes},
	{active + "healthy.successes", "9", converted, withProbes},
	{active + "healthy.successes", "0", noted, withProbes},
	{active + "unhealthy.interval", "9", converted, withProbes},
	{active + "unhealthy.interval", "0", noted, withProbes},
	{active + "unhealthy.http_statuses", "[500]", converted, withProbes},
	{active + "unhealthy.http_failures", "9", converted, withProbes},
	{active + "unhealthy.tcp_failures", "9", noted, withProbes},
	{active + "unhealthy.timeouts", "9", noted, withProbes},

	{passive + "type", "tcp", noted, withPassive},
	{passive + "healthy.http_statuses", "[204]", withoutEffect, withPassive}, // any other status ends a run of failures
	{passive + "healthy.successes", "9", withoutEffect, withPassive},
	{passive + "unhealthy.http_statuses", "[500]", converted, withPassive},
	{passive + "unhealthy.http_failures", "9", converted, withPassive},
	{passive + "unhealthy.http_failures", "9", noted, ""},
	{passive + "unhealthy", "{http_failures: 3, tcp_failures: 9, timeouts: 9}", converted, withPassive},
	{passive + "unhealthy.tcp_failures", "9", noted, withPassive},
	{passive + "unhealthy.timeouts", "9", noted, withPassive},

	{"target.id", "t1", withoutEffect, ""},
	{"target.created_at", "1", withoutEffect, ""},
	{"target.updated_at", "1", withoutEffect, ""},
	{"target.tags", "[a]", withoutEffect, ""},
	{"target.upstream", "{name: u}", withoutEffect, ""}, // within its upstream
	{"target.target", "'10.0.0.2:81'", converted, ""},
	{"target.weight", "5", converted, ""},
	{"target.failover", "true", noted, ""},
}

// convertFields converts a service with a route and an upstream, after setting fields by their paths. A rival is a second route.
func convertFields(t *testing.T, lists ...string) (objects string, notes []string) {
	t.Helper()
	const base = "service: {name: s, host: u}, route: {name: r, paths: [/a], protocols: [http]}, upstream: {name: u}, target: {target: '10.0.0.1:80'}"
	all := map[string]any{}
	for _, list := range append([]string{base}, lists...) {
		var fields map[string]any
		if err := yaml.Unmarshal([]byte("{"+list+"}"), &fields); err != nil {
			t.Fatal(list, err)
		}
		for _, path := range slices.Sorted(maps.Keys(fields)) {
			object, names := all, strings.Split(path, ".")
			for _, name := range names[:len(names)-1] {
				if object[name] == nil {
					object[name] = map[string]any{}
				}
				object = object[name].(map[string]any)
			}
			object[names[len(names)-1]] = fields[path]
		}
	}
	all["service"].(map[string]any)["routes"] = slices.DeleteFunc([]any{all["route"], all["rival"]}, func(r any) bool { return r == nil })
	file := map[string]any{"_format_version": "3.0", "services": []any{all["service"]}}
	if upstream, has := all["upstream"].(map[string]any); has {
		upstream["targets"], file["upstreams"] = []any{all["target"]}, []any{upstream}
	}
	data, err := yaml.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	result, err := convert.Files([]convert.File{{Name: "in", Data: data}}, convert.Options{Plugins: lacking{}})
	if err != nil {
		t.Fatal(err)
	}
	if data, err = resource.EncodeFile(result.Resources); err != nil {
		t.Fatal(err)
	}
	for _, p := range result.Problems {
		notes = append(notes, p.Path+": "+p.Message)
	}
	return string(data), notes
}

func TestKong_EveryFieldIsConvertedNotedOrWithoutEffect(t *testing.T) {
	fields := slices.Clone(kongFields)
	for _, object := range []string{
		"service.", "route.", "upstream.", "target.", "upstream.healthchecks.",
		active, active + "healthy.", active + "unhealthy.", passive, passive + "healthy.", passive + "unhealthy.",
	} {
		fields = append(fields, kongField{object + "unknown", "false", noted, ""}, kongField{object + "unknown", "0", noted, withPassive})
	}
	for _, f := range fields {
		before, earlier := convertFields(t, f.beside)
		after, notes := convertFields(t, f.beside, f.path+": "+f.value)
		got := withoutEffect
		if slices.ContainsFunc(notes, func(note string) bool { return !slices.Contains(earlier, note) }) {
			got = noted
		} else if after != before {
			got = converted
		}
		if got != f.class {
			t.Errorf("%s: %s is %s, want %s\n%s%q", f.path, f.value, got, f.class, after, notes)
		}
	}
}
