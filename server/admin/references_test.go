package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// oneSecret has the same value for every reference.
type oneSecret string

func (s oneSecret) Lookup(_ context.Context, _ string, refs []string) (map[string]string, map[string]error) {
	found := map[string]string{}
	for _, ref := range refs {
		found[ref] = string(s)
	}
	return found, nil
}

func TestDiscovery_ReadsTheDocumentOfASecretURL(t *testing.T) {
	d := newDiscoveryTest(t, true)
	d.svc.cfg.Secrets, d.url = oneSecret(d.url), "$env://DISCOVERY"
	for _, dryRun := range []bool{true, false} {
		if warnings := d.login(dryRun); strings.Contains(warnings, "was not read") || strings.Contains(warnings, "127.0.0.1") {
			t.Error(warnings)
		}
	}
	d.wantServed("jwks_uri", "https://public.test/keys")
	d.host.Store("moved.test")
	if err := d.svc.RefreshDocuments(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.wantServed("jwks_uri", "https://moved.test/keys")
}

func TestSecrets_AResolvedValueIsCheckedAndNotQuoted(t *testing.T) {
	for _, plugins := range []string{
		`forward-auth: {uri: $env://V}`, `opa: {host: $env://V, policy: p}`, `ip-restriction: {whitelist: [$env://V]}`,
		`proxy-rewrite: {headers: {set: {x-a: $env://V}}}`, `proxy-rewrite: {method: $env://V}`, `proxy-mirror: {host: $env://V}`,
		`limit-count: {count: 1, time_window: 1, key: $env://V}`,
	} {
		d := newDiscoveryTest(t, false)
		d.svc.cfg.Secrets = oneSecret("open $sesame")
		file, problems := resource.DecodeFile("f.yaml", fmt.Appendf(nil, "routes: [{id: a, uri: /a, upstream: {nodes: []}, plugins: {%s}}]", plugins))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		tx, err := d.svc.commitOf(t.Context(), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(file.Resources[0])}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err = d.svc.write(t.Context(), tx); err == nil || !strings.Contains(err.Error(), whenResolved) || strings.Contains(fmt.Sprintf("%#v", err), "sesame") {
			t.Errorf("%s: %#v", plugins, err)
		}
	}
}

func TestCommit_RefusesANameWithTheIDToWrite(t *testing.T) {
	const twin = "0123456789012345678901234567890123456789"
	h := history(t, `services: [{name: harbour}, {name: my shop}, {id: s1, name: given}, {name: twin}, {id: "`+twin+`", name: twin}]`)
	for name, want := range map[string]string{
		"harbour": "`" + resource.GeneratedID("harbour") + "`", "my shop": "`" + resource.GeneratedID("my shop") + "`", "given": "`s1`",
		"twin": "`" + twin + "`, `" + resource.GeneratedID("twin") + "`", "missing": "create the service",
	} {
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(routeOf("r", name, "/"))}})
		if hint := violationsIn(err)["changes[0].put.route.service_id"].GetLocalizedMessage().GetMessage(); !strings.Contains(hint, want) {
			t.Errorf("%s: %v; the hint %q lacks %s", name, err, hint, want)
		}
	}
}

func TestSuggestIDs_CoversTheUpstreamsOfSplits(t *testing.T) {
	changes := changesOf(t, "routes: [{id: r, uri: /, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: canary}]}]}}}]")
	refused := []violation{{field: "changes[0].put.route.plugins.traffic-split.rules[0].weighted_upstreams[0].upstream_id"}}
	h := history(t, "upstreams: [{name: canary, nodes: []}]")
	suggestIDs(refused, h.current().View(), h.svc.byName(h.current()), changes)
	if !strings.Contains(refused[0].hint, resource.GeneratedID("canary")) {
		t.Errorf("got the hint %q", refused[0].hint)
	}
}

func TestCheckText_ResolvesNames(t *testing.T) {
	h := history(t, `services: [{name: my shop}, {name: twin}, {id: "0123456789012345678901234567890123456789", name: twin}]`)
	check := func(service string) *musterv1.CheckTextResponse {
		resp, err := h.svc.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: "routes:\n- id: r\n  uri: /\n  service_id: " + service})
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	if resp := check("my shop"); len(resp.GetChanges()) != 1 || resp.GetChanges()[0].GetPut().GetRoute().GetServiceId() != resource.GeneratedID("my shop") {
		t.Errorf("got %v", resp)
	}
	if p := check("twin").GetProblems(); len(p) != 1 || p[0].GetLine() != 4 || !strings.Contains(p[0].GetHint(), resource.GeneratedID("twin")) {
		t.Errorf("an ambiguous name: %v", p)
	}
}
