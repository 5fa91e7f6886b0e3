package overlap

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestFind(t *testing.T) {
	const services = `services:
- {id: shop, hosts: [shop.test]}
- {id: below, path_prefix: /v1/}
- {id: inner, listener_ids: [internal]}
`
	for _, c := range []struct {
		name, a, b string
		want       bool
	}{
		{"equal", `uri: /a/*`, `uri: /a/*`, true},
		{"one of several paths", `uris: [/x, /a]`, `uris: [/a, /y]`, true},
		{"one of several methods", `uri: /a, methods: [GET, PUT]`, `uri: /a, methods: [PUT]`, true},
		{"spellings of a host", `uri: /a, hosts: [x.test, A.test]`, `uri: /a, host: a.test.`, true},
		{"any host", `uri: /a, host: "*"`, `uri: /a`, true},
		{"the service's host", `uri: /a, service_id: shop`, `uri: /a, host: shop.test`, true},
		{"the service's prefix", `uri: /a, service_id: below`, `uri: /v1/a`, true},
		{"the service's listener", `uri: /a, service_id: inner`, `uri: /a, listener_ids: [internal, other]`, true},
		{"one missing service", `uri: /a, service_id: x`, `uri: /a, service_id: x`, true},
		{"names of parameters", `uri: "/u/:id/keys"`, `uri: "/u/:user/keys"`, true},
		{"a named rest", `uri: /u/*rest`, `uri: /u/*`, true},
		{"percent-encoding", `uri: /caf%C3%A9`, `uri: /café`, true},
		{"default priority", `uri: /a, priority: 0`, `uri: /a, status: 1`, true},
		{"order of conditions", `uri: /a, vars: [[arg_a, "==", 1], [http_X-B, in, [x, z]]]`, `uri: /a, vars: [[http_x_b, in, [z, x]], [arg_a, "==", "1"]]`, true},
		{"order of addresses", `uri: /a, remote_addrs: [10.0.0.1, 10.0.0.2]`, `uri: /a, remote_addrs: [10.0.0.2, 10.0.0.1]`, true},

		{"priority", `uri: /a, priority: 1`, `uri: /a`, false},
		{"exact and prefix", `uri: /a`, `uri: /a*`, false},
		{"case of the path", `uri: /a`, `uri: /A`, false},
		{"an encoded star", `uri: /a%2A`, `uri: /a*`, false},
		{"a parameter and a rest", `uri: "/u/:id"`, `uri: /u/*`, false},
		{"other methods", `uri: /a, methods: [GET]`, `uri: /a, methods: [PUT]`, false},
		{"methods and none", `uri: /a, methods: [GET]`, `uri: /a`, false},
		{"a wider host", `uri: /a, host: "*.a.test"`, `uri: /a, host: x.a.test`, false},
		{"own hosts replace the service's", `uri: /a, service_id: shop, host: x.test`, `uri: /a, service_id: shop`, false},
		{"other values", `uri: /a, vars: [[arg_a, "==", "1"]]`, `uri: /a, vars: [[arg_a, "==", "2"]]`, false},
		{"negation", `uri: /a, vars: [[arg_a, "==", "1"]]`, `uri: /a, vars: [[arg_a, "!", "==", "1"]]`, false},
		{"other logic", `uri: /a, vars: [OR, [arg_a, "==", "1"], [arg_b, "==", "1"]]`, `uri: /a, vars: ["!OR", [arg_a, "==", "1"], [arg_b, "==", "1"]]`, false},
		{"masked values", `uri: /a, vars: [[arg_token, "==", "***"]]`, `uri: /a, vars: [[arg_token, "==", "***"]]`, false},
		{"addresses and none", `uri: /a, remote_addr: 10.0.0.1`, `uri: /a`, false},
		{"a listener and none", `uri: /a, service_id: inner`, `uri: /a`, false},
		{"disabled", `uri: /a, status: 0`, `uri: /a`, false},
		{"different missing services", `uri: /a, service_id: x`, `uri: /a, service_id: z`, false},
		{"a path twice in one route", `uris: [/a, /a]`, `uri: /b`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			pairs := Find(decode(t, fmt.Sprintf("%sroutes:\n- {id: b, %s}\n- {id: a, %s}\n", services, c.b, c.a)))
			if got := len(pairs) == 1 && pairs[0].First.Key.ID == "a" && pairs[0].Second.Key.ID == "b"; got != c.want || len(pairs) > 1 {
				t.Errorf("pairs: %v; overlap expected: %t", pairs, c.want)
			}
		})
	}
}

func TestFind_PairsEachRouteWithTheFirstOnly(t *testing.T) {
	const n = 2000
	var text strings.Builder
	text.WriteString("routes:\n")
	for i := range n {
		fmt.Fprintf(&text, "- {id: r%04d, uris: [/own/%d, /a, /b]}\n", i, i)
	}
	pairs := Find(decode(t, text.String()))
	if len(pairs) != n-1 {
		t.Fatalf("%d pairs for %d routes", len(pairs), n)
	}
	for _, p := range pairs {
		if p.First.Key.ID != "r0000" || p.First.URI != 1 || p.Second.URI != 1 {
			t.Fatalf("unexpected pair %v", p)
		}
	}
}

func decode(t *testing.T, text string) []*musterv1.Resource {
	t.Helper()
	file, problems := resource.DecodeFile("routes.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return file.Resources
}
