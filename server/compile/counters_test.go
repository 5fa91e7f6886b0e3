package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestNext_WarnsOfSeparateCounters(t *testing.T) {
	limit := func(id string) string {
		return `routes: [{id: ` + id + `, uri: /` + id + `, plugins: {limit-count: {count: 1000, time_window: 1}}, upstream: {nodes: {"10.0.0.1:80": 1}}}]`
	}
	const ssl = "ssls: [{id: a, snis: [a.test]}]"
	for name, steps := range map[string][]struct{ file, want string }{
		"limit first": {
			{limit("r"), ""},
			{ssl, "HTTP and HTTPS"},
			{"ssls: [{id: b, snis: [b.test]}]", ""},
			{"ssls: [{id: c, snis: [c.test], client: {ca: x}}]", ""},
		},
		"certificate first": {{ssl, ""}, {limit("r"), "HTTP and HTTPS"}, {limit("s"), ""}},
		"trusted proxies": {
			{limit("r"), ""},
			{"settings: {trusted_proxies: {addresses: [10.0.0.0/8]}}", "trusted proxies and other clients"},
			{"settings: {trusted_proxies: {addresses: [10.0.0.0/16]}}", ""},
			{ssl, "HTTP and HTTPS, and again for trusted proxies"},
		},
		"real-ip in a global rule": {
			{limit("r"), ""},
			{"global_rules: [{id: g, plugins: {real-ip: {source: http_x_real_ip, trusted_addresses: [10.0.0.0/8]}}}]", "trusted proxies"},
		},
		"other listeners": {
			{limit("r"), ""},
			{"listeners: [{id: stream, protocol: tcp, port: 8000}]", ""},
			{"listeners: [{id: plain, protocol: http, port: 8080}]", "each of 2 HTTP listeners"},
			{ssl, "and HTTPS"},
			{"listeners: [{id: secure, protocol: https, port: 8443}]", "each of 2 sets"},
			{"ssls: [{id: b, snis: [b.test]}]", ""},
		},
		"limit-req":                 {{ssl, ""}, {strings.Replace(limit("r"), "limit-count: {count: 1000, time_window: 1}", "limit-req: {rate: 9, burst: 0, key: remote_addr}", 1), "HTTP and HTTPS"}},
		"a consumer's limit-req":    {{ssl, ""}, {"consumers: [{username: ann, plugins: {limit-req: {rate: 9, burst: 0, key: remote_addr}}}]", "HTTP and HTTPS"}},
		"a consumer's shared limit": {{ssl, ""}, {"consumers: [{username: ann, plugins: {limit-count: {count: 1000, time_window: 1, policy: group}}}]", ""}},
		"a consumer's shared limit-req, then a local limit": {
			{ssl, ""},
			{"consumers: [{username: ann, plugins: {limit-req: {rate: 9, burst: 0, key: remote_addr, policy: group}}}]", ""},
			{"consumers: [{username: bob, plugins: {limit-count: {count: 1000, time_window: 1, rejected_msg: later}}}]", "HTTP and HTTPS"},
		},
		"a consumer": {{ssl, ""}, {"consumers: [{username: ann, plugins: {limit-count: {count: 1000, time_window: 1}}}]", "HTTP and HTTPS"}},
	} {
		s, c := newStore(t), compile.Empty()
		for i, step := range steps {
			file, _ := resource.DecodeFile("case.yaml", []byte(step.file))
			var problems resource.Problems
			c, _, problems = c.Next(s.commit(file.Resources))
			got := c.Warnings()
			if (step.want == "" && len(got) > 0) || (step.want != "" && (len(got) != 1 || !strings.Contains(got[0].Message, step.want))) {
				t.Errorf("%s, step %d: got %v, want %q; problems: %v", name, i, got, step.want, problems)
			}
		}
	}
}
