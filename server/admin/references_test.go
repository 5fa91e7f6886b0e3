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
	for level, want := range map[uint32]string{4: "", 5: "https://public.test/keys"} {
		d := newDiscoveryTest(t, level, true)
		d.svc.cfg.Secrets, d.url = oneSecret(d.url), "$env://DISCOVERY"
		for _, dryRun := range []bool{true, false} {
			if warnings := d.login(dryRun); strings.Contains(warnings, "was not read") != (want == "") || strings.Contains(warnings, "127.0.0.1") {
				t.Errorf("level %d: %s", level, warnings)
			}
		}
		d.wantServed("jwks_uri", want)
		d.host.Store("moved.test")
		if err := d.svc.RefreshDocuments(t.Context()); err != nil {
			t.Fatal(err)
		}
		d.wantServed("jwks_uri", strings.Replace(want, "public", "moved", 1))
	}
}

func TestSecrets_AResolvedValueIsCheckedAndNotQuoted(t *testing.T) {
	for _, plugins := range []string{
		`forward-auth: {uri: $env://V}`, `opa: {host: $env://V, policy: p}`, `ip-restriction: {whitelist: [$env://V]}`,
		`proxy-rewrite: {headers: {set: {x-a: $env://V}}}`, `proxy-rewrite: {method: $env://V}`, `proxy-mirror: {host: $env://V}`,
		`limit-count: {count: 1, time_window: 1, key: $env://V}`,
	} {
		d := newDiscoveryTest(t, 5, false)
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
