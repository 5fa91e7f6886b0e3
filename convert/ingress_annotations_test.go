package convert

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAnnotations_AllOfIngressNginxAreClassifiedOnce(t *testing.T) {
	documented, err := os.ReadFile("testdata/ingress-nginx-annotations.txt")
	if err != nil {
		t.Fatal(err)
	}
	_, names, _ := strings.Cut(string(documented), "\n")
	for name := range strings.FieldsSeq(names) {
		if rowOf(nginxDomain+"/"+name).names == "" {
			t.Errorf("%s is not in the table", name)
		}
	}
	for _, g := range annotationTable {
		for _, row := range g.rows {
			for name := range strings.FieldsSeq(row.names) {
				if first, _ := rowIn(g.rows, name); first != row {
					t.Errorf("%s of %s is in two rows", name, g.title)
				}
			}
			if row.treatment >= reported && row.note == "" {
				t.Errorf("%s of %s has no reason", row.names, g.title)
			}
		}
	}
}

func TestTreatmentOf(t *testing.T) {
	for _, c := range []struct {
		kind, name, text string
		want             treatment
	}{
		{"Ingress", "cert-manager.io/cluster-issuer", "x", harmless},
		{"Ingress", "nginx.ingress.kubernetes.io.example.com/auth", "x", harmless},
		{"Ingress", "internal.example.com/auth-url", "x", closing},
		{"Ingress", "internal.example.com/enable-modsecurity", "false", harmless},
		{"Ingress", "internal.example.com/rewrite-target", "/", reported},
		{"Service", "monitoring.example.com/auth-type", "basic", harmless},
		{"Ingress", "nginx.ingress.kubernetes.io/new", "", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/rate-limit", "100", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/rate-limit-window", "1m", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/health-check-path", "/", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/enable-hsts", "true", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/Proxy-Body-Size", "1m", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/whitelist-source-ranges", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/whitelist_source_range", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/whitlist-source-range", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/blacklist-source-range", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/source-range-allowlist", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/global-auth-url", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/ip-whitelist", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/allowed-source-ranges", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/enable-basic-auth", "true", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/auth-tls-ca", "x", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/location-snippets", "deny all;", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/rate-limit-whitelist", "x", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/page-author", "x", reported},
		{"Ingress", "nginx.ingress.kubernetes.io/authType", "basic", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/http-allow-methods", "GET", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/enable-mod-security", "true", closing},
		{"Ingress", "internal.nginx.ingress.kubernetes.io/rate-limit", "100", closing},
		{"Ingress", "k8s.apisix.apache.org/rate-limit", "100", closing},
		{"Ingress", "nginx.org/rate-limit", "100", closing},
		{"Ingress", "nginx.ingress.kubernetes.io/Auth-URL", "x", closing},
		{"Ingress", "ingress.kubernetes.io/Auth-URL", "x", closing},
		{"Ingress", "ingress.kubernetes.io/auth-url", "x", guarding},
		{"Ingress", "nginx.ingress.kubernetes.io/enable-modsecurity", "false", harmless},
		{"Ingress", "nginx.ingress.kubernetes.io/ssl-passthrough", "true", guarding},
		{"Service", "nginx.ingress.kubernetes.io/ssl-passthrough", "true", closing},
		{"Service", "nginx.ingress.kubernetes.io/ssl-passthrough", "false", harmless},
		{"Ingress", "ingress.kubernetes.io/protocol", "https", reported},
		{"Ingress", "traefik.ingress.kubernetes.io/router.middlewares", "x", closing},
		{"Ingress", "traefik.ingress.kubernetes.io/router.entrypoints", "web", reported},
		{"Ingress", "konghq.com/headers.x-key", "k", closing},
		{"Service", "konghq.com/protocol", "https", reported},
		{"Service", "nginx.ingress.kubernetes.io/proxy-body-size", "1m", reported},
		{"HTTPRoute", "nginx.ingress.kubernetes.io/auth-url", "x", closing},
	} {
		if got, _ := treatmentOf(c.kind, c.name, c.text); got != c.want {
			t.Errorf("%s with %s: %q has the treatment %d, want %d", c.kind, c.name, c.text, got, c.want)
		}
	}
}

func TestParseSnippet(t *testing.T) {
	for text, want := range map[string]string{
		`more_set_headers "A: deny; b" 'C: ${host}'; # deny all;`:   "map[] map[] map[A:deny; b C:${host}] [] []",
		"proxy_set_header A ${host}x;\nmore_clear_input_headers B;": "map[A:${host}x B:] map[] map[] [] []",
		`add_header A "\"b\"" always; gzip_types text/css;`:         `map[] map[] map[] [{A "b"}] [gzip_types]`,
		`more_set_headers -s 404 "A: b"; proxy_hide_header Server;`: "map[] map[Server:] map[] [] [more_set_headers]",
		`add_header A b#c; deny all;`:                               "the directive deny is not supported",
		`more_clear_input_headers X-*;`:                             "the directive more_clear_input_headers is not supported",
		`location /metrics{internal;}`:                              "the block location is not supported",
		`add_header A "b; deny all;`:                                `it has an unexpected "`,
		`gzip on`:                                                   "its last directive has no semicolon",
	} {
		s := parseSnippet(text)
		got := s.refused
		if got == "" {
			got = fmt.Sprint(s.request, s.hidden, s.response, s.added, s.skipped)
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestSubtract(t *testing.T) {
	var holes []netip.Prefix
	for _, text := range []string{"10.0.0.9/32", "10.0.0.64/27", "10.0.0.255/32", "::/0"} {
		holes = append(holes, netip.MustParsePrefix(text))
	}
	all := netip.MustParsePrefix("10.0.0.0/24")
	rest := subtract(all, holes)
	for a := all.Addr().Prev(); a.Less(netip.MustParseAddr("10.0.1.1")); a = a.Next() {
		want := all.Contains(a) && !slices.ContainsFunc(holes, func(p netip.Prefix) bool { return p.Contains(a) })
		if got := slices.ContainsFunc(rest, func(p string) bool { return netip.MustParsePrefix(p).Contains(a) }); got != want {
			t.Errorf("%s is allowed: %t, want %t", a, got, want)
		}
	}
}

func TestAnnotations_Page(t *testing.T) {
	const file = "../docs/reference/ingress-annotations.md"
	want := annotationsPage()
	if flag.Lookup("rewrite").Value.String() == "true" {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("run go test ./convert -rewrite (-want +got)\n%s", diff)
	}
}

func annotationsPage() string {
	code := func(names []string) string { return "`" + strings.Join(names, "`, `") + "`" }
	var b strings.Builder
	b.WriteString(`# Ingress annotations

<!-- Generated by go test ./convert -rewrite from convert/ingress_annotations.go. -->

What ` + "`muster convert`" + ` and the Kubernetes controller do with each annotation. For the steps of a move, see
[Moving from ingress-nginx](../moving/from-ingress-nginx.md).

| Treatment | Meaning |
| --- | --- |
| Carried over | It has the same effect, apart from the notes. An access control that cannot be applied closes its routes. |
| Harmless | It is ignored without a note. |
| Reported | It is skipped with a note or an Event. The routes are served. |
| Closes | The routes stay in place and respond with 503. |

An annotation that has one of the prefixes below and is not listed closes its routes. Under ` + "`nginx.ingress.kubernetes.io`" + ` it is only reported, since ingress-nginx
ignores it too, unless its name is close to that of an access control, as ` + "`whitelist-source-ranges`" + ` is.

Annotations with other prefixes belong to other tools and are harmless,
unless an Ingress has one with a name of ingress-nginx, whose prefix is configurable: an access control then closes the routes, and the rest is reported.

Annotations of ingress-nginx also work with its early prefix, ` + "`ingress.kubernetes.io`" + `. If an Ingress has both prefixes, only the access controls do.

On a Service, HTTPRoute or any other kind nothing is carried over: access controls close the routes, and the rest is reported.
`)
	treatments := []string{"Carried over", "Carried over", "Harmless", "Reported", "Closes"}
	for _, g := range annotationTable {
		fmt.Fprintf(&b, "\n## %s\n\nPrefixes, with their subdomains: %s.\n\n| Annotations | Treatment | Notes |\n| --- | --- | --- |\n", g.title, code(g.domains))
		for _, row := range g.rows {
			treatment := treatments[row.treatment]
			if row.unless != "" && row.treatment >= reported {
				treatment += ", unless `" + row.unless + "`"
			}
			fmt.Fprintf(&b, "| %s | %s | %s |\n", code(strings.Fields(row.names)), treatment, row.note)
		}
	}
	fmt.Fprintf(&b, "\n## Snippets\n\n| Directives | Treatment |\n| --- | --- |\n| %s | Carried over. A header with an unknown variable is reported, and removed from requests. |\n| %s | Reported |\n"+
		"| All others, and all blocks such as `if` and `location` | Closes. In a `server-snippet`, closes the host. |\n\n"+
		"Directives take effect in nginx's order, wherever they stand: `proxy_hide_header`, `more_*_headers`, `add_header`; for requests `more_*_input_headers`,\n"+
		"`proxy_set_header`. So a header that is hidden and added is replaced.\n\n"+
		"The headers of a `server-snippet` are set only for its own Ingress; other Ingresses of the host get a note. The request headers of `more_set_input_headers` and\n"+
		"`more_clear_input_headers` are removed for those.\n",
		code(strings.Fields("add_header more_set_headers more_clear_headers proxy_hide_header proxy_set_header grpc_set_header more_set_input_headers more_clear_input_headers auth_request_set")),
		code(strings.Fields(skippedDirectives)))
	return b.String()
}
