package resource_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestEveryPlaceCanBeFound(t *testing.T) {
	const text = `services:
  - name: s
    host: x
    upstream:
      nodes: {"a:80": 1, "b:80": 2}
    routes:
      - name: r
        uri: /x
        plugins:
          limit-count:
            count: 5
consumers:
  - username: u
    credentials:
      - name: k
        type: key-auth
        config:
          key: secret
ssls:
  - snis: [a.example.com]
    certificates:
      - {certificate: c0, key: k0}
      - {certificate: c1, key: k1}
plugin_metadata:
  cors:
    x: 1
`
	file, problems := resource.DecodeFile("f.yaml", []byte(text))
	if len(problems) != 1 || problems[0].Path != "services[0].host" {
		t.Fatal(problems)
	}
	ids := map[string]resource.Key{}
	for _, r := range file.Resources {
		ids[resource.KindName(resource.KeyOf(r).Kind)] = resource.KeyOf(r)
	}
	for _, test := range []struct{ kind, path, want string }{
		{"service", "", "2:5"},
		{"service", "upstream.nodes[1].weight", "5:34"},
		{"service", "upstream.nodes[1].port", "5:26"},
		{"service", "upstream.nodes[7]", "5:14"},
		{"service", "upstream.timeout.read", "4:5"},
		{"service", "desc", "2:5"},
		{"route", "", "7:9"},
		{"route", "uris[0]", "8:14"},
		{"route", "plugins.limit-count.count", "11:20"},
		{"route", "plugins.limit-count.window", "10:11"},
		{"credential", "plugins", "15:9"},
		{"credential", "plugins.key-auth.key", "18:16"},
		{"ssl", "cert", "22:23"},
		{"ssl", "key", "22:32"},
		{"ssl", "certs[0]", "23:23"},
		{"ssl", "keys[0]", "23:32"},
		{"plugin_metadata", "metadata.x", "26:8"},
	} {
		name, line, col, excerpt, ok := file.Positions.At(ids[test.kind], test.path)
		if got := fmt.Sprintf("%d:%d", line, col); got != test.want || !ok || name != "f.yaml" || !strings.Contains(excerpt, "^") {
			t.Errorf("%s %s is at %s, want %s", test.kind, test.path, got, test.want)
		}
	}
	if _, _, _, _, ok := file.Positions.At(resource.Key{Kind: 1, ID: "other"}, ""); ok {
		t.Error("an object that is not in the file has a place")
	}
	if _, _, _, _, ok := (resource.Positions{}).At(ids["service"], ""); ok {
		t.Error("no text has a place")
	}
}

func TestTheIDsOfAFileAreThoseOfADC(t *testing.T) {
	file, problems := resource.DecodeFile("f", []byte(`
services:
  - {name: svc, upstream: {nodes: []}, upstreams: [{name: up, nodes: []}], routes: [{name: r1, uris: [/a]}]}
  - {name: tcp, upstream: {scheme: tcp, nodes: []}, stream_routes: [{name: sr}]}
ssls:
  - {snis: [a.example.com, b.example.com], certificates: []}
consumers:
  - {username: alice, credentials: [{name: k, type: key-auth, config: {key: x}}]}
global_rules: {cors: {}}
`))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	var got []string
	for _, r := range file.Resources {
		got = append(got, resource.KeyOf(r).String())
		for _, u := range r.GetService().GetUpstreams() {
			got = append(got, "upstream/"+u.GetId())
		}
	}
	// By sha1sum of `svc`, `svc.up`, `svc.r1`, `tcp`, `tcp.sr`,
	// `a.example.com,b.example.com` and `alice.k`.
	want := []string{
		"service/" + sha1svc, "upstream/" + sha1svcUp, "route/" + sha1svcR1, "service/" + sha1tcp, "stream_route/" + sha1tcpSr,
		"ssl/" + sha1snis, "consumer/alice", "credential/alice/" + sha1aliceK, "global_rule/cors",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

const (
	sha1svc    = "a0089182becd921781d5ba1e58fa4d129b24060f"
	sha1svcUp  = "ea5f6e167442828262f646fc57c29a3beb810d9a"
	sha1svcR1  = "cbe0bc426f9facd523926c9c7774548aebd7a5dc"
	sha1tcp    = "6ce375e315d720af2ba683096f660d623f64151f"
	sha1tcpSr  = "78a56e66974ad9583d10bb8a3b73f20badf9f6a0"
	sha1snis   = "3ba2e9503733b5dd9f77fce92ff1e912fb293f38"
	sha1aliceK = "da62352b660d1cb00730971d8d4308915c2ead64"
)

// What YAML makes of values, and what of them is refused.
func TestYAMLValues(t *testing.T) {
	for name, test := range map[string]struct{ text, want string }{
		"a numbered id": {"id: 1\nservice_id: 2", `{"id":"1","service_id":"2"}`},
		"words":         {"desc: yes", `{"desc":"yes"}`},
		"a tag":         {"desc: !!str 5", `{"desc":"5"}`},
		"quoted digits": {`desc: "007"`, `{"desc":"007"}`},
		"hexadecimal":   {"priority: 0x1f", `{"priority":31}`},
		"underscores":   {"priority: 1_000", `{"priority":1000}`},
		"an exponent":   {"priority: 1e3", `{"priority":1000}`},
		"a whole float": {"priority: 80.0", `{"priority":80}`},
		"a plus":        {"priority: +5", `{"priority":5}`},
		"nulls":         {"desc: ~\nhosts:\ntimeout: null", `{}`},
		"literal":       {"desc: |\n  a\n  b\n", "{\"desc\":\"a\\nb\\n\"}"},
		"folded":        {"desc: >-\n  a\n  b", `{"desc":"a b"}`},
		"JSON escapes":  {`{"desc":"\u00e9\ud83d\ude00\/"}`, `{"desc":"é😀/"}`},
		"YAML escapes":  {`desc: "\u00e9\t"`, `{"desc":"é\t"}`},
		"a BOM":         {"\ufeffdesc: x", `{"desc":"x"}`},
		"CR LF":         {"desc: x\r\nname: y\r\n", `{"name":"y","desc":"x"}`},
		"a comment":     {"desc: x # y", `{"desc":"x"}`},
		"empty lists":   {"hosts: []\nplugins: {}\nvars: []", `{"vars":[]}`},

		"leading zero":    {"priority: 010", "1:11: priority: 010 has a leading zero: some parsers read it as octal, others as decimal (remove the 0)"},
		"infinity":        {"timeout: {read: .inf}", "1:17: infinity and NaN are not allowed"},
		"a custom tag":    {"desc: !secret x", "1:7: this YAML tag is not supported (remove it; only core schema tags that match the value are supported)"},
		"a wrong tag":     {"desc: !!int x", "1:7: this YAML tag is not supported (remove it; only core schema tags that match the value are supported)"},
		"a boolean":       {"desc: true", "1:7: desc: value must be a string, not a boolean (put it in quotes)"},
		"a template":      {"desc: {{ .Values.x }}", "1:8: found an unexpanded template expression (render the template first)"},
		"a template's if": {"{{- if .Values.x }}\ndesc: a\n{{- end }}", "1:1: invalid YAML: found an unexpanded template expression (render the template first)"},
		"an unknown name": {"desc: *x", "1:8: the alias refers to an undefined anchor (write `&name` before the value that `*name` refers to)"},
		"a strange merge": {"<<: 5", "1:5: `<<` merges objects only (refer to an anchor whose value is an object)"},
		"a list":          {"- a", "1:1: value must be an object, not a list"},
		"nothing":         {"", "1:1: value must be an object, not null (write {} for an object without fields)"},
		"a twin":          {"desc: a\ndesc: b", "2:1: desc: duplicate field (remove one)"},
		"twins in JSON":   {`{"plugins":{"cors":{},"cors":{}}}`, "1:23: plugins.cors: duplicate key (remove one)"},
		"a lonely comma":  {`{"desc":"x","hosts":[,]}`, "1:22: invalid JSON: invalid character ',' looking for beginning of value"},
		"two values":      {`{} {}`, "1:4: unexpected data after the JSON value"},
		"an end":          {`{"desc":`, "1:9: unexpected end of JSON"},
		"bytes":           {"desc: \xff", "1:7: the file is not valid UTF-8: found byte 0xff, which suggests Windows-1252 or another code page (save the file as UTF-8)"},
	} {
		t.Run(name, func(t *testing.T) {
			r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE, []byte(test.text))
			got := ""
			if len(problems) > 0 {
				got = problems.Error()
			} else {
				text, err := resource.EncodeObject(r)
				if err != nil {
					t.Fatal(err)
				}
				got = string(text)
			}
			if got != test.want {
				t.Errorf("got  %s\nwant %s", got, test.want)
			}
		})
	}
}

// A control plane of API7 keeps zeros apart from absence where its tools send
// them: what was given comes back, what was not does not.
func TestWhatIsGivenComesBackAndNothingElse(t *testing.T) {
	for _, text := range []string{
		`{"id":"r","paths":["/"],"priority":0,"upstream":{"nodes":[{"host":"a","port":80,"weight":0,"priority":0}],"retries":0,"retry_timeout":0,"timeout":{},"keepalive_pool":{"size":320,"idle_timeout":60,"requests":1000},"tls":{"verify":false},"checks":{"active":{"timeout":1,"concurrency":10,"https_verify_certificate":false,"healthy":{}}}},"enable_websocket":false,"status":0}`,
		`{"id":"r","paths":["/"],"vars":[],"timeout":{"connect":0.5},"plugins":{"cors":{},"x":{"a":null,"b":[],"c":{},"d":1.5,"e":10000000000,"f":false}}}`,
		`{"id":"r","paths":["/"]}`,
	} {
		got, err := resource.EncodeObject(object(t, musterv1.Kind_KIND_ROUTE, text))
		if err != nil || string(got) != text {
			t.Errorf("gave %s\ngot  %s %v", text, got, err)
		}
	}
	// Of a service the type is always given back: API7's tools need it.
	got, err := resource.EncodeObject(object(t, musterv1.Kind_KIND_SERVICE, `{"id":"s","strip_path_prefix":false,"enable_websocket":false}`))
	if err != nil || string(got) != `{"id":"s","type":"http","strip_path_prefix":false,"enable_websocket":false}` {
		t.Errorf("got %s %v", got, err)
	}
}

func TestBytesOfACertificateStayAsTheyAre(t *testing.T) {
	for _, cert := range []string{"a\nb\n", "a\nb", "a\r\nb\r\n", "a\nb\n\n", " a\nb \n", "\ta\n"} {
		r := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Cert: cert, Key: cert}}}
		text, err := resource.EncodeFile([]*musterv1.Resource{r})
		if err != nil {
			t.Fatal(err)
		}
		file, problems := resource.DecodeFile("f", text)
		if len(problems) > 0 || file.Resources[0].GetSsl().GetCert() != cert || file.Resources[0].GetSsl().GetKey() != cert {
			t.Errorf("%q became %v %v\n%s", cert, file, problems, text)
		}
	}
}

// A file that is meant for another program is named as such, in one line.
func TestFilesOfOtherProgramsAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"_format_version: '3.0'\nservices: [{url: http://a}]":                                           "this is a Kong configuration",
		"apiVersion: apisix.apache.org/v2\nkind: ApisixRoute\nspec: {http: []}":                         "this is a Kubernetes object of kind ApisixRoute",
		"apiVersion: networking.k8s.io/v1\nkind: Ingress\nspec: {}\n---\napiVersion: v1\nkind: Service": "this is a Kubernetes object of kind Ingress",
	} {
		_, problems := resource.DecodeFile("f", []byte(text))
		if len(problems) != 1 || problems[0].Message != want {
			t.Errorf("%s\ngave %v", text, problems)
		}
	}
}

// What a file of APISIX lacks because of a refused field is no second problem, and
// lists that other versions write as objects are read.
func TestShapesOfAPISIXGiveOneProblemEach(t *testing.T) {
	for text, want := range map[string]string{
		"routes: [{id: 1, uri: /a, upstream_id: 1}]":      "",
		"plugins: [{name: cors}]":                         "",
		"plugins: {cors: {}}":                             "1:1: plugins",
		"plugin_metadata: [{id: cors, allow_origins: a}]": "",
		"plugin_metadata: [{log_format: {a: $b}}]":        "1:19: plugin_metadata[0].id",
	} {
		file, problems := resource.DecodeFile("f", []byte(text))
		problems = append(problems, resource.Validator{Plugins: knownPlugins{}, Now: now}.File(file)...)
		got := problems.Error()
		if want == "" && got != "" || len(problems) > 1 || !strings.HasPrefix(got, "f:"+want) && want != "" {
			t.Errorf("%s\ngave %s", text, got)
		}
	}
}

// An object that has neither name nor id is checked in full all the same.
func TestAnObjectWithoutANameIsReadAndRefused(t *testing.T) {
	file, problems := resource.DecodeFile("f", []byte("services: [{hosts: [a.test]}]"))
	if len(problems) != 1 || problems[0].Code != resource.CodeRequired || len(file.Resources) != 1 {
		t.Errorf("got %v %v", file, problems)
	}
}

func TestDecodeFile_RouteWithoutNameIsKnownByItsRequests(t *testing.T) {
	names := func(text string) map[string]string {
		t.Helper()
		file, problems := resource.DecodeFile("f", []byte(text))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		ids := map[string]string{}
		for _, r := range file.Resources {
			ids[r.GetRoute().GetName()] = r.GetRoute().GetId()
		}
		return ids
	}
	before := names(`routes:
- {uri: "*", upstream: {nodes: {"a:80": 1}}}
- {uris: [/b, /a], methods: [POST, GET], host: a.test, upstream: {nodes: {"a:80": 1}}}
- {uri: /c, vars: [[http_authorization, ==, secret]], upstream: {nodes: {"a:80": 1}}}`)
	after := names(`routes:
- {uri: /new, upstream: {nodes: {"a:80": 1}}}
- {uri: /c, vars: [[http_authorization, ==, secret]], upstream: {nodes: {"b:80": 1}}}
- {uris: [/a, /b], methods: [GET, POST], host: a.test, priority: 2, upstream: {nodes: {"a:80": 1}}}
- {uri: /*, upstream: {nodes: {"a:80": 1}}}`)
	for _, name := range []string{"/*", "GET,POST a.test /a,/b", `/c [["http_authorization","==","?"]]`} {
		if before[name] == "" || after[name] != before[name] {
			t.Errorf("%s is %q, then %q, of %v", name, before[name], after[name], before)
		}
	}
}
