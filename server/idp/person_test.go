package idp

import (
	"maps"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/auth"
)

func TestPerson_ReadsClaimsAsProvidersWriteThem(t *testing.T) {
	const head = "issuer: https://id.test\nclient_id: muster\nroles: [{members_of: [ops], people: [kim@example.org], role: viewer, all_groups: true}]\n"
	const granted, noRole = "granted", "no role"
	ops := []any{"ops"}
	for name, c := range map[string]struct {
		file   string
		claims claims
		want   string
	}{
		"blocked, claim in capitals":    {"blocked: [ann@example.org]", claims{"email": "Ann@Example.org", "groups": ops}, noRole},
		"blocked, entry in capitals":    {"blocked: [oidc:ANN@example.org]", claims{"groups": ops}, noRole},
		"listed in capitals":            {"", claims{"email": "Kim@Example.org", "email_verified": true}, granted},
		"Kelvin sign":                   {"", claims{"email": "\u212aim@example.org", "email_verified": true}, noRole},
		"subject in capitals":           {"name_claim: sub", claims{"sub": "KIM@example.org"}, noRole},
		"listed, verification unknown":  {"", claims{"email": "kim@example.org"}, "assume_email_verified"},
		"listed, verification assumed":  {"assume_email_verified: true", claims{"email": "kim@example.org"}, granted},
		"assumed, but unverified":       {"assume_email_verified: true", claims{"email": "kim@example.org", "email_verified": false}, "not verified"},
		"listed, verified by Entra":     {"", claims{"email": "kim@example.org", "xms_edov": true}, granted},
		"unverified by Entra":           {"", claims{"groups": ops, "email_verified": true, "xms_edov": false}, "not verified"},
		"member, verification unknown":  {"", claims{"groups": ops}, granted},
		"nested groups":                 {"groups_claim: realm_access.roles", claims{"realm_access": claims{"roles": ops}}, granted},
		"nested below a name with dots": {"groups_claim: resource_access.a.b.roles", claims{"resource_access": claims{"a.b": claims{"roles": ops}}}, granted},
		"a URL as the claim's name":     {"groups_claim: https://example.org/groups", claims{"https://example.org/groups": ops}, granted},
		"nested, but missing":           {"groups_claim: realm_access.roles", claims{"realm_access": "ops", "roles": ops}, noRole},
		"overage":                       {"", claims{"_claim_names": claims{"groups": "src1"}}, "too many groups"},
		"overage of the implicit flow":  {"", claims{"hasgroups": true}, "too many groups"},
		"overage, but listed":           {"", claims{"email": "kim@example.org", "xms_edov": true, "hasgroups": true}, granted},
	} {
		f, err := readFile(write(t, filepath.Join(t.TempDir(), "oidc.yaml"), head+c.file))
		if err != nil {
			t.Fatal(err)
		}
		all := claims{"email": "ann@example.org"}
		maps.Copy(all, c.claims)
		got := noRole
		if id, err := f.person(all); err != nil {
			got = err.Error()
		} else if len(id.Grants()) > 0 {
			got = granted
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestPerson_WithoutARoleLearnsTheGroupsOfTheToken(t *testing.T) {
	f, err := readFile(write(t, filepath.Join(t.TempDir(), "oidc.yaml"),
		"issuer: https://id.test\nclient_id: muster\nroles: [{members_of: [ops], role: viewer, all_groups: true}]\n"))
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("x", 64)
	for want, groups := range map[string]any{
		`the ID token has no claim "groups"`:                               nil,
		`the ID token lists no groups`:                                     []any{},
		`the ID token lists the groups "/ops"`:                             "/ops",
		`the ID token lists the groups "a\nb", "` + long + `"`:             []any{"a\nb", long + "y"},
		`the ID token lists the groups "1", "2", "3", "4", "5" and 2 more`: []any{1, 2, 3, 4, 5, 6, 7},
	} {
		got, err := f.person(claims{"email": "ann@example.org", "groups": groups})
		if err != nil || !reflect.DeepEqual(got, auth.WithoutRole("oidc:ann@example.org", want)) {
			t.Errorf("with the groups %v: %+v, %v; want %s", groups, got, err, want)
		}
	}
}
