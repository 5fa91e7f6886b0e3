package resource_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/resource"
)

// refusalsOf returns why a file is refused, and its first object.
func refusalsOf(v resource.Validator, text string) (string, *resource.File) {
	file, problems := resource.DecodeFile("a.yaml", []byte(text))
	if len(problems) == 0 {
		problems = v.Resource(file.Resources[0])
	}
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		return refused.Error(), file
	}
	return "", file
}

func TestUpstream_SaysWhatItsNodesMustProve(t *testing.T) {
	const bare = `nodes: {"10.0.0.1:443": 1}`
	for fields, want := range map[string]string{
		bare:                                     "the nodes are IP addresses",
		`service_name: a, discovery_type: dns`:   "the nodes are IP addresses",
		`nodes: []`:                              "",
		`nodes: {"a.internal:443": 1}`:           "",
		bare + `, tls: {sni: a.internal}`:        "",
		bare + `, tls: {verify: true}`:           "",
		bare + `, tls: {verify: false}`:          "",
		bare + `, tls: {sni: a, verfy: true}`:    "unknown field",
		bare + `, tls: {subject_alt_names: [a]}`: "",

		`service_name: a, discovery_type: dns, tls: {sni: a}, checks: {active: {port: 8443}}`:             "checks.active.type: only the registry knows",
		`service_name: a, discovery_type: dns, tls: {sni: a}, checks: {active: {port: 8081, type: http}}`: "",
		`service_name: "a:8443", discovery_type: dns, tls: {sni: a}, checks: {active: {port: 8443}}`:      "",

		bare + `, pass_host: rewrite, upstream_host: a.internal`:                      "",
		bare + `, tls: {verify: false, subject_alt_names: [a]}`:                       "no effect with verify: false",
		bare + `, tls: {sni: a}, checks: {active: {https_verify_certificate: false}}`: "probes verify certificates as requests do",
	} {
		got, _ := refusalsOf(resource.Validator{}, "upstreams: [{id: a, scheme: https, "+fields+"}]")
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: refused with %q, want %q", fields, got, want)
		}
	}
	if got, _ := refusalsOf(resource.Validator{Stored: true}, "upstreams: [{id: a, scheme: https, "+bare+"}]"); got != "" {
		t.Errorf("a stored upstream is refused: %s", got)
	}
}

func TestUpstream_SaysWhatItsProbesMustProve(t *testing.T) {
	for fields, want := range map[string]string{
		`checks: {active: {type: https}}`:                                  "checks.active.host: the nodes are IP addresses",
		`checks: {active: {type: https, host: a.internal}}`:                "",
		`checks: {active: {type: https, https_verify_certificate: false}}`: "",
		`checks: {active: {type: https}}, tls: {sni: a.internal}`:          "",
		`checks: {active: {type: https, host: 10.0.0.1}}`:                  "checks.active.host: the nodes are IP addresses",

		`scheme: https, tls: {sni: a}, checks: {active: {type: https, port: 81, https_verify_certificate: false}}`:  "",
		`scheme: https, tls: {sni: a}, checks: {active: {type: https, port: 443, https_verify_certificate: false}}`: "on the port of requests",
	} {
		got, _ := refusalsOf(resource.Validator{}, `upstreams: [{id: a, nodes: {"10.0.0.1:443": 1}, `+fields+"}]")
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: refused with %q, want %q", fields, got, want)
		}
	}
}

func TestPEM_NoBlockIsSkipped(t *testing.T) {
	first, second := testcert.New(t, time.Hour, "first").Cert, testcert.New(t, time.Hour, "second").Cert
	upstream := func(tls string) string { return "upstreams: [{id: a, scheme: https, nodes: [], tls: {" + tls + "}}]" }
	for _, tls := range []string{
		fmt.Sprintf("ca: %q", "\ufeff"+first+"\ufeff"+second),
		fmt.Sprintf("ca_certs: [%q, %q]", strings.TrimSpace(first), "\ufeff"+second),
	} {
		refused, file := refusalsOf(resource.Validator{}, upstream(tls))
		if refused != "" {
			t.Fatal(refused)
		}
		if got := file.Resources[0].GetUpstream().GetTls().GetCa(); got != first+second {
			t.Errorf("%s is read as %q", tls, got)
		}
	}
	for text, want := range map[string]string{
		strings.Replace(first, "MII", "M!I", 1) + second: "only 1 of the 2 blocks",
		"\ufeff" + first + second:                        "byte order mark",
	} {
		if got := resource.CheckAuthorities("ca", text); len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("the problems are %v, want %q", got, want)
		}
	}
}
