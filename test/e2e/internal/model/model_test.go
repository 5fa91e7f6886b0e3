package model

import (
	"strings"
	"testing"
)

const example = `
global_rules: {consumer-restriction: {blacklist: [bob], _meta: {filter: [[uri, ==, /key]]}}}
consumers:
- {username: ann, plugins: {key-auth: {key: ann-key}, ip-restriction: {whitelist: [127.0.0.1]}}}
- {username: bob, plugins: {key-auth: {key: bob-key}}}
services:
- upstream: {nodes: {"127.0.0.1:$a": 1}}
  routes:
  - {name: all, uris: [/*], priority: 9}
  - {name: prefix, uris: [/v1/*], methods: [GET]}
  - {name: exact, uris: [/v1/users], plugins: {mocking: {}}}
  - {name: host, uris: [/*], hosts: ["*.example.com"]}
  - {name: key, uris: [/key], plugins: {key-auth: {}, ip-restriction: {whitelist: [192.0.2.0/24]}}}
  - {name: limited, uris: [/limited], plugins: {limit-count: {count: 1, key: remote_addr}}}
  - name: split
    uris: [/split]
    plugins:
      forward-auth: {request_headers: [x-token], upstream_headers: [x-role]}
      traffic-split: {rules: [{match: [{vars: [[http_x_role, ==, admin]]}], weighted_upstreams: [{upstream: {nodes: {"127.0.0.1:$b": 1}}}]}]}
`

func parsed(t *testing.T) *Model {
	t.Helper()
	m, err := Parse(example)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// request reads `METHOD HOST TARGET NAME=VALUE...`.
func request(text string) Request {
	words := strings.Fields(text)
	r := Request{Method: words[0], Host: words[1], Target: words[2], Client: "127.0.0.1", Header: map[string]string{}}
	for _, header := range words[3:] {
		name, value, _ := strings.Cut(header, "=")
		r.Header[name] = value
	}
	return r
}

func TestDecide(t *testing.T) {
	m := parsed(t)
	for text, want := range map[string]string{
		"GET a.test /v1/x":                             "prefix a",
		"PUT a.test /v1/x":                             "all a",
		"GET a.test /x/..//v1/%75sers":                 "exact mocking",
		"GET WWW.example.com:80 /v1/users":             "host a",
		"GET a.test /key":                              "key key-auth",
		"GET a.test /key apikey=ann-key":               "key a",
		"GET a.test /key?apikey=bob-key":               "key consumer-restriction",
		"GET a.test /split x-token=admin":              "split b",
		"GET a.test /split x-token=guest x-role=admin": "split a",
	} {
		if d := m.Decide(request(text)); len(d) != 1 || d[0].Route+" "+d[0].Backend+d[0].Responder != want {
			t.Errorf("%s: got %+v, want %s", text, d, want)
		}
	}
}

func TestJudge_Objects(t *testing.T) {
	judge := parsed(t).NewJudge()
	for _, step := range []struct{ request, backend, role, objection string }{
		{"GET a.test /key", "a", "", "key-auth responds"},
		{"GET a.test /split x-token=guest", "a", "guest", ""},
		{"GET a.test /split x-token=guest", "b", "guest", "sends it to a"},
		{"GET a.test /split x-token=no-role x-role=admin", "a", "admin", `x-role "admin"`},
		{"GET a.test /limited", "a", "", ""},
		{"GET a.test /limited", "a", "", "used up"},
	} {
		err := judge.Admitted(request(step.request), step.backend, map[string]string{"x-role": step.role})
		if (err == nil) != (step.objection == "") || (err != nil && !strings.Contains(err.Error(), step.objection)) {
			t.Errorf("%+v: got %v", step, err)
		}
	}
}
