package e2e

import (
	"crypto/tls"
	"flag"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/catalog"
	plugins "github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/load"
	"github.com/musterhq/muster/test/e2e/upstream"
)

var rounds = flag.Int("rounds", 20, "how often TestEverything changes everything")

// TestEverything_ChangesUnderLoad sends requests through every plugin while each round changes all plugins, consumers, certificates
// and stream routes. No request fails. Envoy closes routes if several things that decide admission change at once, so consumers get a
// revision of their own, and so does one external guard in each round.
func TestEverything_ChangesUnderLoad(t *testing.T) {
	const group = "agent-everything"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	template, err := os.ReadFile("testdata/everything.yaml")
	must(err)
	w, err := behaviour.NewWorld(&behaviour.Case{Configs: map[string]string{"": string(template) + "$a $b"}}, authority)
	must(err)
	t.Cleanup(w.Close)
	must(w.Backend("b").Set(upstream.Behaviour{Body: `[{"rsname": "orders"}]`}))
	must(w.Backend("c").Set(upstream.Behaviour{Body: `{"result": {"allow": true}}`}))
	expand := func(text string) string {
		text, err := w.Expand(text)
		must(err)
		return text
	}
	s := newSiteHere(t)
	s.addCertificates(t, *certificates)
	s.group(t, group)
	parts, external := partsOfEverything(string(template))
	changes := map[string]int{} // by part
	leaf, err := authority.Fresh("all.test")
	must(err)
	apply := func(changed string) uint64 {
		changes[changed]++
		if changed == "" {
			leaf, err = authority.Fresh("all.test")
			must(err)
		}
		var file strings.Builder
		for _, line := range parts {
			round := changes[line.part]
			file.WriteString(strings.NewReplacer(
				"ROUND", strconv.Itoa(round+1), "FLIP", strconv.FormatBool(round%2 == 1), "NODE", []string{"$a", "$b"}[round%2],
				"CERT", strconv.Quote(leaf.CertPEM), "PRIVATE", strconv.Quote(leaf.KeyPEM),
			).Replace(line.text))
		}
		revision, err := s.sync(t.Context(), group, expand(file.String()))
		must(err)
		return revision
	}
	first := apply("")
	planes := s.planes(t, group)
	must(s.wait(t.Context(), group, first, len(planes)))
	var requests []load.Request
	for _, p := range planes {
		must(p.settled(t.Context()))
		requests = append(requests, requestsForEverything(p, expand)...)
	}

	running := load.Start(t.Context(), 200*time.Millisecond, requests...)
	defer running.Stop()
	for round := range *rounds {
		for _, part := range []string{"", "consumers", external[round%len(external)]} {
			must(s.wait(t.Context(), group, apply(part), len(planes)))
		}
		for running.Report().Sent < (round+1)*len(requests) { // so that the changes do not outrun the load
			time.Sleep(10 * time.Millisecond)
		}
	}
	report := running.Stop()
	t.Logf("%d requests through %d data planes during %d rounds; the slowest took %v", report.Sent, len(planes), *rounds, report.Slowest)
	if report.Failed > 0 {
		t.Errorf("%d of %d requests failed:\n%s", report.Failed, report.Sent, strings.Join(report.Failures, "\n"))
	}
}

// templateLine is a line of everything.yaml. Its part is "consumers", an external guard's name, or "".
type templateLine struct{ text, part string }

// partsOfEverything also returns the external guards: those whose configuration Envoy does not get with their routes.
func partsOfEverything(template string) (lines []templateLine, external []string) {
	section := ""
	for text := range strings.Lines(template) {
		if key, isKey := strings.CutSuffix(text, ":\n"); isKey && !strings.ContainsAny(key, " -") {
			section = key
		}
		line := templateLine{text: text}
		name, _, _ := strings.Cut(strings.TrimPrefix(text, "  - {name: "), ",")
		switch inAgent := catalog.IsGuard(name) && catalog.PluginNamed(name).Agent == catalog.Always; {
		case section == "consumers":
			line.part = section
		case inAgent || name == "openid-connect" || name == "csrf":
			line.part, external = name, append(external, name)
		}
		lines = append(lines, line)
	}
	return lines, external
}

func requestsForEverything(p *plane, expand func(string) string) []load.Request {
	host, _, _ := net.SplitHostPort(p.gate.HTTP)
	requests := []load.Request{
		{Name: p.name + " https", Addr: p.gate.HTTPS, Host: "all.test", Path: "/cors", TLS: &tls.Config{RootCAs: authority.Pool()}},
		{Name: p.name + " kept stream", Addr: net.JoinHostPort(host, expand("$port(tcp)")), Host: "all.test"},
		{Name: p.name + " new streams", Addr: net.JoinHostPort(host, expand("$port(tcp)")), Host: "all.test", Header: http.Header{"Connection": {"close"}}},
	}
	authorization := map[string][]string{
		"authz-keycloak": {"Bearer any"},
		"basic-auth":     {"Basic Ym9iOndvcmQ="},
		"htpasswd-auth":  {"Basic YW5uOnBhc3M="},
		"jwt-auth":       {expand("Bearer $jwt(key=steady exp=9000 secret=0123456789abcdef0123456789abcdef)")},
		"openid-connect": {expand("Bearer $jwt(sub=steady exp=9000)")},
	}
	for _, name := range plugins.Set().Names() {
		requests = append(requests, load.Request{
			Name: p.name + " " + name, Addr: p.gate.HTTP, Host: "all.test", Path: "/" + name,
			Header: http.Header{"Apikey": {"steady"}, "Authorization": authorization[name]},
			Want:   map[string]int{"redirect": http.StatusFound, "client-cert-auth": http.StatusForbidden}[name],
		})
		if name == "openid-connect" && p.envoy != nil { // one change of it reaches both its route and its filter
			requests[len(requests)-1].Or = http.StatusServiceUnavailable
		}
	}
	return requests
}
