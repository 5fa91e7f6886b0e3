package resource_test

import (
	"crypto/elliptic"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	_ "github.com/musterhq/muster/resource/xdstypes"
)

// objectOf reads an object in YAML; kind is the first word of its name.
func objectOf(t *testing.T, kind, text string) *musterv1.Resource {
	t.Helper()
	k, err := resource.ParseKind(kind)
	if err != nil {
		t.Fatal(err)
	}
	r, _, problems := resource.DecodeObject(k, []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return r
}

func TestWhatReadsMaskedIsTakenBackWhole(t *testing.T) {
	for _, r := range secretResources(t).Resources {
		masked := resource.Redact(r)
		back, _, missing := resource.Unmask(masked, r)
		if diff := cmp.Diff(r, back, protocmp.Transform()); diff != "" || len(missing) > 0 {
			t.Errorf("%s: missing %v (-stored +taken back):\n%s", resource.KeyOf(r), missing, diff)
		}
		// Nothing of it may be stored where there is no secret to put back.
		if proto.Equal(masked, r) {
			continue
		}
		if _, restored, missing := resource.Unmask(masked, nil); len(missing) == 0 || len(restored) > 0 {
			t.Errorf("%s without a stored object: restored %v, missing %v", resource.KeyOf(r), restored, missing)
		}
	}
}

// A mask keeps its secret whatever is changed beside it, and never gets another's.
func TestAMaskStandsForItsOwnSecret(t *testing.T) {
	const vars = `{id: r, uris: [/], vars: [[http_authorization, "==", A], [http_x_api_key, "==", B], [arg_x, "==", c]]}`
	const headers = `{id: s, upstream: {nodes: [], checks: {active: {http_path: "/up?key=K&x=1", req_headers: ["Authorization: A", "X-Env: e", "Cookie: sid=B"]}}}}`
	for _, c := range []struct {
		name, kind, stored, put, want string // want is what is missing when it begins with !
	}{
		{"a condition taken away", "route", vars, `{id: r, uris: [/], vars: [[http_x_api_key, "==", "***"]]}`, `{id: r, uris: [/], vars: [[http_x_api_key, "==", B]]}`},
		{"conditions in another order", "route", vars, `{id: r, uris: [/], vars: [[http_x_api_key, "==", "***"], [http_authorization, "~=", "***"]]}`, `{id: r, uris: [/], vars: [[http_x_api_key, "==", B], [http_authorization, "~=", A]]}`},
		{"a condition on another header", "route", vars, `{id: r, uris: [/], vars: [[http_x_token, "==", "***"]]}`, "!vars[0][2]"},
		{"another variable in the same place", "route", vars, `{id: r, uris: [/], vars: [[http_x_token, "==", "***"], [http_x_api_key, "==", "***"], [arg_x, "==", c]]}`, `{id: r, uris: [/], vars: [[http_x_token, "==", A], [http_x_api_key, "==", B], [arg_x, "==", c]]}`},
		{"one of two alike taken away", "route", `{id: r, uris: [/], vars: [[http_token, "~=", A], [http_token, "~=", B]]}`, `{id: r, uris: [/], vars: [[http_token, "~=", "***"]]}`, "!vars[0][2]"},
		{"a header taken away", "service", headers, `{id: s, upstream: {nodes: [], checks: {active: {req_headers: ["Cookie: ***"]}}}}`, `{id: s, upstream: {nodes: [], checks: {active: {req_headers: ["Cookie: sid=B"]}}}}`},
		{"a header that was not there", "service", headers, `{id: s, upstream: {nodes: [], checks: {active: {req_headers: ["X-Token: ***"]}}}}`, "!upstream.checks.active.req_headers[0]"},
		{"another path", "service", headers, `{id: s, upstream: {nodes: [], checks: {active: {http_path: "/health?x=2&key=***"}}}}`, `{id: s, upstream: {nodes: [], checks: {active: {http_path: "/health?x=2&key=K"}}}}`},
		{"upstreams in another order", "service",
			`{id: s, upstreams: [{name: a, nodes: [], checks: {active: {req_headers: ["X-Key: A"]}}}, {name: b, nodes: [], checks: {active: {req_headers: ["X-Key: B"]}}}]}`,
			`{id: s, upstreams: [{name: b, nodes: [], checks: {active: {req_headers: ["X-Key: ***"]}}}]}`,
			`{id: s, upstreams: [{name: b, nodes: [], checks: {active: {req_headers: ["X-Key: B"]}}}]}`},
		{"another secret beside it", "credential", `{id: k, consumer: a, plugins: {jwt-auth: {key: K, secret: S}}}`, `{id: k, consumer: a, plugins: {jwt-auth: {key: "***", secret: new}}}`, `{id: k, consumer: a, plugins: {jwt-auth: {key: K, secret: new}}}`},
		{"another plugin", "credential", `{id: k, consumer: a, plugins: {jwt-auth: {key: K}}}`, `{id: k, consumer: a, plugins: {key-auth: {key: "***"}}}`, "!plugins.key-auth.key"},
		{"a number", "credential", `{id: k, consumer: a, plugins: {key-auth: {key: 42}}}`, `{id: k, consumer: a, plugins: {key-auth: {key: "***"}}}`, `{id: k, consumer: a, plugins: {key-auth: {key: 42}}}`},
		{"no secret's place", "route", `{id: r, uris: [/]}`, `{id: r, desc: "***", uris: [/], plugins: {cors: {allow_origins: "***"}}}`, "!desc,plugins.cors.allow_origins"},
		{"a URL", "route", `{id: r, uris: [/]}`, `{id: r, uris: [/], plugins: {proxy-rewrite: {headers: {set: {X-Origin: "https://u:***@h/"}}}}}`, "!plugins.proxy-rewrite.headers.set.X-Origin"},
		{"arguments in another order", "route", `{id: r, uris: [/], desc: "/?key=A&sig=B"}`, `{id: r, uris: [/], desc: "/?sig=***&key=***"}`, `{id: r, uris: [/], desc: "/?sig=B&key=A"}`},
		{"one of two equal arguments taken away", "route", `{id: r, uris: [/], desc: "/?key=A&key=B"}`, `{id: r, uris: [/], desc: "/?key=***"}`, "!desc"},
		{"what diff prints", "route", `{id: r, uris: [/], plugins: {proxy-rewrite: {headers: {X-Key: A}}}}`, `{id: r, uris: [/], plugins: {proxy-rewrite: {headers: {X-Key: "*** (changed)"}}}}`, "!plugins.proxy-rewrite.headers.X-Key"},
		{"stars in a text", "route", `{id: r, uris: [/]}`, `{id: r, desc: "*** read this ***", uris: [/]}`, `{id: r, desc: "*** read this ***", uris: [/]}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, _, missing := resource.Unmask(objectOf(t, c.kind, c.put), objectOf(t, c.kind, c.stored))
			if want, refused := strings.CutPrefix(c.want, "!"); refused {
				if strings.Join(missing, ",") != want {
					t.Fatalf("missing %v, want %s", missing, want)
				}
				return
			}
			if diff := cmp.Diff(objectOf(t, c.kind, c.want), got, protocmp.Transform()); diff != "" || len(missing) > 0 {
				t.Fatalf("missing %v (-want +got):\n%s", missing, diff)
			}
		})
	}
}

func TestAPrivateKeyGoesWithItsCertificate(t *testing.T) {
	first := ecKey(t, elliptic.P256())
	certA, keyA := certificate(t, first, now)
	renewedA, _ := certificate(t, first, now.AddDate(0, 0, 10))
	certB, keyB := certificate(t, ecKey(t, elliptic.P256()), now)
	certC, _ := certificate(t, ecKey(t, elliptic.P256()), now)
	stored := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Cert: certA, Key: keyA, Certs: []string{certB}, Keys: []string{keyB}}}}
	swapped := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Cert: certB, Key: "***", Certs: []string{renewedA}, Keys: []string{"***"}}}}
	got, _, missing := resource.Unmask(swapped, stored)
	if ssl := got.GetSsl(); ssl.GetKey() != keyB || ssl.GetKeys()[0] != keyA || len(missing) > 0 {
		t.Errorf("the keys are not those of the certificates; missing %v", missing)
	}
	other := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Snis: []string{"a.example"}, Cert: certC, Key: "***"}}}
	got, restored, _ := resource.Unmask(other, stored)
	problems := resource.Validate(got)
	if !slices.Equal(restored, []string{"key"}) || len(problems) != 1 || problems[0].Path != "key" {
		t.Errorf("restored %v, problems %v: want to hear that the stored key is not the certificate's", restored, problems)
	}
}

func TestAChangeTellsWhichSecretsItReplaced(t *testing.T) {
	text := func(key, path string) string {
		return fmt.Sprintf(`{id: s, upstream: {nodes: [], checks: {active: {http_path: "/up?key=%s"}}}, plugins: {proxy-rewrite: {headers: {X-Key: %s, X-Env: %s}}}}`, path, key, path)
	}
	before, after := objectOf(t, "service", text("A", "p")), objectOf(t, "service", text("B", "p"))
	b, a := resource.RedactChange(before, after)
	want := proto.CloneOf(b)
	want.GetService().GetPlugins()["proxy-rewrite"].GetFields()["headers"].GetStructValue().GetFields()["X-Key"] = structpb.NewStringValue("*** (changed)")
	if diff := cmp.Diff(want, a, protocmp.Transform()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if b, a := resource.RedactChange(nil, after); b != nil || !proto.Equal(a, resource.Redact(after)) {
		t.Errorf("a new object reads %v", a)
	}
}
