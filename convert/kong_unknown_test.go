package convert_test

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/resource"
)

// kongSamples has valid fields of the config of each converted plugin.
var kongSamples = map[string]string{
	"acl": "allow: [g]", "basic-auth": "realm: r", "bot-detection": "deny: [b]", "correlation-id": "header_name: X-Id",
	"cors": "origins: ['https://a.test']", "file-log": "path: /dev/stdout", "http-log": "http_endpoint: 'http://l.test'",
	"ip-restriction": "allow: [10.0.0.1]", "jwt": "key_claim_name: kid", "kafka-log": "topic: t, bootstrap_servers: [{host: k, port: 1}]",
	"key-auth": "key_names: [k]", "opentelemetry": "endpoint: 'http://o.test/v1/traces'", "prometheus": "per_consumer: true",
	"rate-limiting": "hour: 1", "rate-limiting-advanced": "limit: [1], window_size: [60]", "redirect": "location: 'https://a.test'",
	"request-size-limiting": "allowed_payload_size: 1", "request-termination": "status_code: 403",
	"request-transformer": "remove: {headers: [a]}", "response-transformer": "remove: {headers: [a]}", "syslog": "facility: user",
	"tcp-log": "host: l, port: 1", "udp-log": "host: l, port: 1", "zipkin": "http_endpoint: 'http://z.test'",
}

// TestKong_UnknownFieldInEveryPluginAndScope holds each plugin to what docs/reference/kong-plugins.md says of it.
func TestKong_UnknownFieldInEveryPluginAndScope(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/kong-plugins.md")
	if err != nil {
		t.Fatal(err)
	}
	const file = `_format_version: '3.0'
_plugin_configs: {<shared>}
services: [{name: s, host: s, plugins: [<service>], routes: [{id: r1, paths: [/], plugins: [<route>]}]}]
consumer_groups: [{name: cg, plugins: [<consumer_group>]}]
consumers: [{username: c, acls: [{group: g}], groups: [{name: cg}], plugins: [<consumer>]}]
plugins: [<top>]`
	scopes := [][2]string{ // where the plugin stands, and what it refers to
		{"service", ""}, {"route", ""}, {"consumer", ""}, {"consumer_group", ""}, {"top", ""}, {"top", "service: s"},
		{"top", "route: {id: r1}"}, {"top", "service: s, route: r1"}, {"top", "consumer: c"}, {"top", "consumer_group: cg"},
		{"route", "consumer: c"}, {"service", "consumer_group: cg"},
	}
	placeholder := regexp.MustCompile(`<\w+>`)
	sections := regexp.MustCompile(`(?m)^## (.+)\n\n(.+)$`).FindAllStringSubmatch(string(page), -1)
	if len(sections) != len(kongSamples) {
		t.Errorf("the page has %d plugins, the samples are for %v", len(sections), slices.Sorted(maps.Keys(kongSamples)))
	}
	for _, section := range sections {
		name, closes := section[1], strings.Contains(section[2], "An unknown field or an invalid value closes")
		for _, scope := range scopes {
			for _, fields := range []string{"zz: 1, config: {SAMPLE}", "config: {SAMPLE, zz: false}", "_config: shared"} {
				parts := map[string]string{"<" + scope[0] + ">": "{name: " + name + ", " + fields + ", " + scope[1] + "}"}
				if fields == "_config: shared" {
					parts["<shared>"] = "shared: {SAMPLE, zz: [x]}"
				}
				text := strings.ReplaceAll(placeholder.ReplaceAllStringFunc(file, func(p string) string { return parts[p] }), "SAMPLE", kongSamples[name])
				result := convertText(t, []byte(text))
				// A plugin for a consumer on one route or service is skipped as a whole.
				skipped := scope[0] != "top" && scope[1] != ""
				if !slices.ContainsFunc(result.Problems, func(p resource.Problem) bool {
					return strings.HasSuffix(p.Path, ".zz") || (skipped && strings.HasSuffix(p.Path, "plugins[0]"))
				}) {
					t.Errorf("the field is not reported:\n%s\n%v", text, result.Problems)
				}
				kind := "route"
				if strings.Contains(scope[0]+scope[1], "consumer") {
					kind = "consumer"
				}
				outcomes := result.Outcomes()
				at := slices.IndexFunc(outcomes, func(o convert.Outcome) bool { return resource.KindName(o.Key.Kind) == kind })
				if at < 0 || (closes && outcomes[at].State != convert.Closed) {
					t.Errorf("the %s is not closed:\n%s", kind, text)
				}
				if !slices.ContainsFunc(outcomes, func(o convert.Outcome) bool { return o.State != convert.Exact }) {
					t.Errorf("all objects are exact:\n%s", text)
				}
			}
		}
	}
}
