package compile_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// ruleOf returns a file with a global rule. The owner may be "".
func ruleOf(id, owner, plugins string) string {
	if owner != "" {
		id += ", labels: {muster/owner: " + owner + "}"
	}
	return "global_rules: [{id: " + id + ", plugins: {" + plugins + "}}]"
}

// writeInTurn commits each file. It returns the last compilation, the xDS resources by name, and the problems of the last write.
func writeInTurn(t *testing.T, files ...string) (*compile.Compiled, map[string][]byte, resource.Problems) {
	t.Helper()
	s, compiled, bodies := newStore(t), compile.Empty(), map[string][]byte{}
	var problems resource.Problems
	for _, file := range files {
		var delta compile.Delta
		compiled, delta, problems = compiled.Next(s.commit(stored(t, file)))
		for _, r := range delta.Upsert {
			bodies[r.Name] = r.Body
		}
		for _, key := range delta.Remove {
			delete(bodies, key.Name)
		}
	}
	_, full, _ := compile.Full(s.group().View())
	if len(full.Upsert) > len(bodies)+1 { // a cluster has the name of its endpoints
		t.Errorf("the writes gave %d resources, and a full compilation %d", len(bodies), len(full.Upsert))
	}
	for _, r := range full.Upsert {
		if r.TypeURL != wire.ClusterType && string(bodies[r.Name]) != string(r.Body) {
			t.Errorf("%s differs from a full compilation", r.Name)
		}
	}
	return compiled, bodies, problems
}

// sideBySide returns a configuration for each plugin that several owners can have.
func sideBySide() map[string]string {
	const socket, uri = `{host: 10.0.0.1, port: 514}`, `{uri: "http://10.0.0.1/"}`
	return map[string]string{
		"client-control": `{max_body_size: 1}`, "prometheus": `{}`, "request-id": `{}`, "file-logger": `{path: logs/a}`,
		"http-logger": uri, "otlp-logger": uri, "syslog": socket, "tcp-logger": socket, "udp-logger": socket,
		"elasticsearch-logger": `{endpoint_addrs: ["http://10.0.0.1"], field: {index: a}}`, "loki-logger": `{endpoint_addrs: ["http://10.0.0.1"]}`,
		"kafka-logger": `{brokers: [` + socket + `], kafka_topic: a}`,
		"limit-conn":   `{conn: 1, burst: 0, default_conn_delay: 1, key: remote_addr}`,
		"limit-count":  `{count: 1, time_window: 1}`, "limit-req": `{rate: 1, burst: 0, key: remote_addr}`,
		"proxy-rewrite": `{method: PUT, headers: {set: {X-A: b}}}`, "response-rewrite": `{status_code: 200, headers: {set: {X-A: b}}}`,
	}
}

func TestGlobalRules_EachOwnerCanHaveAPlugin(t *testing.T) {
	for name, config := range sideBySide() {
		t.Run(name, func(t *testing.T) {
			plugins := name + ": " + config
			files := []string{ruleOf("a", "", plugins), ruleOf("b", "platform", plugins), ruleOf("c", "security", plugins)}
			compiled, _, problems := writeInTurn(t, files...)
			if report := compiled.Report(1); len(problems)+len(compiled.Warnings()) > 0 || report.GetTotal() > 0 {
				t.Errorf("equal plugins have the problems %v, the warnings %v and the faults %v", problems, compiled.Warnings(), report)
			}
			if _, _, problems = writeInTurn(t, append(files, ruleOf("d", "platform", plugins))...); len(problems) != 1 || !strings.Contains(problems[0].Message, "global_rule/b") {
				t.Errorf("an owner's second rule has the problems %v", problems)
			}
		})
	}
}

func TestGlobalRules_TheOwnersValueHoldsAndTheSecondWriterIsWarned(t *testing.T) {
	const count, rate = `limit-count: {count: 1, time_window: 1, `, `limit-req: {rate: 1, burst: 0, key: remote_addr, `
	request := func(headers string) string { return `proxy-rewrite: {headers: {` + headers + `}}` }
	for _, c := range []struct {
		owners, others string
		// subject is "" if both values hold. The text "lost" must not reach data planes.
		subject string
	}{
		{request(`set: {X-A: a}`), request(`set: {x_a: lost}`), "the request header x-a"},
		{request(`remove: [X-A]`), request(`add: {X-A: lost}`), "the request header x-a"},
		{request(`add: {X-A: a}`), request(`set_if_absent: {X-A: lost}`), "the request header x-a"},
		{request(`add: {X-Real-IP: a}`), request(`add: {X-Real-IP: lost}`), "the request header x-real-ip"},
		{request(`set: {X-Real-IP: a}`), request(`set: {X-Envoy-External-Address: lost}`), "the request header x-real-ip"},
		{request(`add: {X-A: a}`), request(`add: {X-A: b}`), ""},
		{request(`set_if_absent: {X-A: a}`), request(`add: {X-A: b}`), ""},
		{request(`remove: [X-A]`), request(`remove: [X_A]`), ""},
		{request(`remove: [X-A]`), request(`set: {X-A: lost}, remove: [X_A]`), "the request header x-a"},
		{`response-rewrite: {vars: [[status, ">", 499]], headers: {remove: [X-A]}}`, `response-rewrite: {headers: {remove: [X-A]}}`, ""},
		{`request-id: {}`, `request-id: {header_name: X_Request_Id}`, "the request header x-request-id"},
		{request(`set: {X-A: a}`), `response-rewrite: {headers: {set: {X-A: b}}}`, ""},
		{`proxy-rewrite: {method: PUT}`, `proxy-rewrite: {method: GET}`, "the method"},
		{`request-id: {}`, request(`set: {X-Request-Id: lost}`), "the request header x-request-id"},
		{`request-id: {}`, `request-id: {include_in_response: false}`, "the request header x-request-id"},
		{`request-id: {}`, `request-id: {header_name: X-Trace}`, ""},
		{`response-rewrite: {headers: {remove: [X-Request-Id]}}`, `request-id: {}`, "the response header x-request-id"},
		{`response-rewrite: {vars: [[status, ">", 499]], headers: {X-A: a}}`, `response-rewrite: {headers: {X-A: lost}}`, "the response header x-a"},
		{`response-rewrite: {vars: [[status, "<", 300]], body: a}`, `response-rewrite: {vars: [[status, ">", 298]], body: b}`, "the body of responses"},
		{`response-rewrite: {vars: [[status, "<", 300]], body: a}`, `response-rewrite: {vars: [[status, ">", 299]], body: b}`, ""},
		{`response-rewrite: {status_code: 200}`, `response-rewrite: {status_code: 201}`, "the status of responses"},
		{count + `rejected_msg: a}`, rate + `rejected_msg: lost}`, "the message of local limits with the status 503"},
		{count + `}`, count + `rejected_msg: lost}`, "the message of local limits"},
		{count + `rejected_msg: a}`, count + `rejected_msg: b, rejected_code: 429}`, ""},
		{count + `}`, count + `show_limit_quota_header: false}`, "X-RateLimit"},
		{count + `group: g}`, count + `group: g, key: http_x_a}`, "who counts in this group"},
		{count + `group: g}`, count + `group: h}`, ""},
		{`client-control: {max_body_size: 2}`, `client-control: {max_body_size: 1, streaming: true}`, "whether bodies"},
	} {
		// Neither the ids nor the order of the writes decide, and the first owner by name counts as the owner.
		for _, other := range [][2]string{{"a", ""}, {"z", ""}, {"a", "tenant"}} {
			owners, others := ruleOf("m", "platform", c.owners), ruleOf(other[0], other[1], c.others)
			for id, files := range map[string][]string{other[0]: {owners, others}, "m": {others, owners}} {
				compiled, bodies, problems := writeInTurn(t, files...)
				warnings := slices.DeleteFunc(compiled.Warnings(), func(p resource.Problem) bool { return p.Code != resource.CodeConflict })
				if len(problems) > 0 || len(warnings) != min(len(c.subject), 1) {
					t.Errorf("%v\nhave the problems %v and the warnings %v", files, problems, warnings)
					continue
				}
				for _, w := range warnings {
					if w.Object.ID != id || !strings.Contains(w.Message, c.subject) || strings.HasPrefix(w.Message, "overrides") != (id == "m") {
						t.Errorf("%v\nhave the warning %v", files, w)
					}
				}
				for name, body := range bodies {
					if strings.Contains(string(body), "lost") {
						t.Errorf("%v\nhave the overridden value in %s", files, name)
					}
				}
			}
		}
	}
}

func TestGlobalRules_AnOverrideWarnsOnlyTheWritersOfItsRules(t *testing.T) {
	compiled, _, _ := writeInTurn(t,
		ruleOf("a", "", `proxy-rewrite: {method: GET}`), ruleOf("b", "platform", `proxy-rewrite: {method: PUT}`), ruleOf("c", "security", `prometheus: {}`))
	if warnings := compiled.Warnings(); len(warnings) > 0 {
		t.Errorf("a third writer gets %v", warnings)
	}
}

func TestGlobalRules_ADisabledPluginClaimsNothing(t *testing.T) {
	compiled, bodies, _ := writeInTurn(t,
		ruleOf("a", "platform", `proxy-rewrite: {_meta: {disable: true}, headers: {X-A: a}}`), ruleOf("b", "", `proxy-rewrite: {headers: {X-A: kept}}`))
	if len(compiled.Warnings()) > 0 || !strings.Contains(string(bodies[compile.RouteConfig]), "kept") {
		t.Errorf("the value is overridden, with the warnings %v", compiled.Warnings())
	}
}

func TestGlobalRules_EqualFileLoggersWriteOneLine(t *testing.T) {
	const metadata = `plugin_metadata: {file-logger: {path: logs/a}}`
	loggers := func(files ...string) int {
		_, bodies, _ := writeInTurn(t, files...)
		return strings.Count(string(bodies["http"]), wire.FileLogPrefix+"a")
	}
	owners := ruleOf("m", "platform", `file-logger: {path: logs/a}`)
	one := loggers(metadata, owners)
	for config, want := range map[string]int{`{}`: one, `{path: a}`: one, `{log_format: {a: b}}`: 2 * one} {
		if got := loggers(metadata, owners, ruleOf("a", "", "file-logger: "+config)); got != want || got == 0 {
			t.Errorf("with %s the listener has %d loggers of the file, want %d", config, got, want)
		}
	}
}

// bodyHandling says what the only route does with a body of unknown length.
func bodyHandling(t *testing.T, bodies map[string][]byte) string {
	t.Helper()
	host := &routev3.VirtualHost{}
	if err := proto.Unmarshal(bodies[compile.CatchAll], host); err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, r := range host.GetRoutes() {
		buffer := &bufferv3.BufferPerRoute{}
		if config := r.GetTypedPerFilterConfig()[plugin.BodyLimit]; config != nil && config.UnmarshalTo(buffer) == nil {
			found = append(found, fmt.Sprint("holds ", buffer.GetBuffer().GetMaxRequestBytes().GetValue()))
		}
		if config := r.GetTypedPerFilterConfig()[plugin.StreamedBodyLimit]; config != nil {
			id := regexp.MustCompile(`of-rules/\d+|route/r`).Find(config.GetValue())
			secret := bodies[wire.ExtensionSecrets+plugin.BodyLimit+"/"+string(id)]
			found = append(found, "counts "+strings.TrimPrefix(string(regexp.MustCompile(`size":\d+`).Find(secret)), `size":`))
		}
	}
	return strings.Join(found, ", ")
}

func TestGlobalBodyLimit_TheSmallestHoldsAndStreamsStayStreams(t *testing.T) {
	own := func(fields string) string { return `client-control: {max_body_size: ` + fields + `}` }
	const buffering = `proxy-control: {request_buffering: true}`
	for _, c := range []struct {
		owners, others, scheme, route, want string
		warns                               bool
	}{
		{"0", "0", "http", "", "", false},
		{"0", "20", "http", "", "holds 20", false},
		{"10", "20", "http", "", "holds 10", false},
		{"30, streaming: true", "20, streaming: true", "http", "", "counts 20", false},
		{"0, streaming: true", "20", "http", "", "holds 20", false},
		{"10", "0", "http", own("5"), "holds 5", false},
		{"10", "0", "http", own("0"), "holds 10", false},
		{"10", "0", "http", own("5, _meta: {disable: true}"), "holds 10", false},
		{"10, streaming: true", "0", "http", own("50"), "holds 10", false},
		{"10", "0", "http", own("5, streaming: true"), "counts 5", false},
		{"10", "0", "http", own("50, streaming: true"), "counts 10", false},
		{"10", "0", "http", own("0, streaming: true"), "counts 10", false},
		{"10", "0", "http", own("5, streaming: true, _meta: {filter: [[arg_a, ==, b]]}") + `, proxy-control: {request_buffering: false}`, "counts 5, counts 10", false},
		{"10, streaming: true", "0", "http", buffering, "holds 10", false},
		{"100000000", "0", "http", buffering, "holds 8388608", false},
		{"10", "0", "http", `proxy-control: {request_buffering: false}`, "counts 10", true},
		{"10", "0", "grpc", "", "counts 10", true},
		{"10", "0", "grpc", buffering, "counts 10", true},
	} {
		route := `routes: [{id: r, uri: /a, upstream: {scheme: ` + c.scheme + `, nodes: {"10.0.0.1:80": 1}}, plugins: {` + c.route + `}}]`
		owners, others := ruleOf("m", "platform", own(c.owners)), ruleOf("a", "", own(c.others))
		for _, files := range [][]string{{others, owners, route}, {route, ruleOf("m", "platform", own("1")), others, owners}} {
			compiled, bodies, problems := writeInTurn(t, files...)
			if got := bodyHandling(t, bodies); got != c.want || len(problems) > 0 {
				t.Errorf("%v\ngive %q and %v, want %q", files, got, problems, c.want)
			}
			if warns := strings.Contains(fmt.Sprint(compiled.Warnings()), "without an agent"); warns != c.warns {
				t.Errorf("%v\nhave the warnings %v", files, compiled.Warnings())
			}
		}
	}
}

func TestGlobalBodyLimit_EndsWithItsRule(t *testing.T) {
	s := newStore(t)
	before, _, _ := compile.Empty().Next(s.commit(stored(t, `routes: [{id: r, uri: /a, upstream: {scheme: grpc, nodes: []}}]`)))
	limited, added, _ := before.Next(s.commit(stored(t, ruleOf("a", "", `client-control: {max_body_size: 1}`))))
	_, removed, _ := limited.Next(s.commit(nil, resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: "a"}))
	if len(added.Upsert) != 3 || len(removed.Upsert) != 2 || len(removed.Remove) != 1 {
		t.Errorf("the rule changes %d resources, want the route configuration, a virtual host and a secret; its deletion changes %d and removes %v",
			len(added.Upsert), len(removed.Upsert), removed.Remove)
	}
}

// pluginsInTable returns the plugins in the first column of the first table below a heading of the manual's page.
func pluginsInTable(t *testing.T, heading string) (names []string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/traffic/global-rules.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	_, table, _ := strings.Cut(section, "| --- |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		names = append(names, regexp.MustCompile(`[\w-]+`).FindAllString(strings.Split(row, "|")[1], -1)...)
	}
	slices.Sort(names)
	return names
}

func TestManual_ListsWhatGlobalRulesRefuseAndCombine(t *testing.T) {
	var refused, combined []string
	for _, name := range plugin.Set().Names() {
		p := plugin.Set().Named(name)
		if schema := p.Schemas[resource.WhereGlobalRule]; schema == nil || schema.Unsupported != "" {
			refused = append(refused, name)
		}
		if p.SideBySide {
			combined = append(combined, name)
		}
		if p.SideBySide && name != "ip-restriction" && sideBySide()[name] == "" {
			t.Errorf("sideBySide lacks %s", name)
		}
	}
	for heading, want := range map[string][]string{"What global rules refuse": refused, "Rules of several owners": combined} {
		if got := pluginsInTable(t, heading); !slices.Equal(got, want) {
			t.Errorf("%q lists %v, want %v", heading, got, want)
		}
	}
}
