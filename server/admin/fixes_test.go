package admin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestRequiredClaims(t *testing.T) {
	for plugins, want := range map[string]string{
		`{"jwt-auth": {"claims_to_verify": []}}`:                                                            "",
		`{"jwt-auth": {"claims_to_verify": ["exp"]}}`:                                                       "plugins.jwt-auth.claims_to_verify",
		`{"multi-auth": {"auth_plugins": [{"key-auth": {}}, {"jwt-auth": {"claims_to_verify": ["nbf"]}}]}}`: "plugins.multi-auth.auth_plugins[1].jwt-auth.claims_to_verify",
	} {
		r := &musterv1.Resource{}
		if err := protojson.Unmarshal([]byte(`{"route": {"plugins": `+plugins+`}}`), r); err != nil {
			t.Fatal(err)
		}
		if got := requiredClaims(r); got != want {
			t.Errorf("%s: field %q, want %q", plugins, got, want)
		}
	}
}

func TestVerifiedByHost(t *testing.T) {
	for object, want := range map[string]string{
		`{"upstream": {"tls": {"verify": true}}}`:                                              "tls.verify",
		`{"upstream": {"tls": {"verify": true, "sni": "a.test"}}}`:                             "",
		`{"upstream": {"tls": {"verify": true}, "pass_host": "node"}}`:                         "",
		`{"route": {"upstream": {"tls": {"verify": true}}}}`:                                   "upstream.tls.verify",
		`{"service": {"upstream": {"tls": {}}, "upstreams": [{}, {"tls": {"verify": true}}]}}`: "upstreams[1].tls.verify",
	} {
		r := &musterv1.Resource{}
		if err := protojson.Unmarshal([]byte(object), r); err != nil {
			t.Fatal(err)
		}
		if got := verifiedByHost(r); got != want {
			t.Errorf("%s: field %q, want %q", object, got, want)
		}
	}
}

func TestFixes_FieldsOfARoute(t *testing.T) {
	for plugins, want := range map[string]string{
		`{"key-auth": {}}`:    "",
		`{"jwt-auth": {}}`:    "plugins.jwt-auth",
		`{"proxy-cache": {}}`: "plugins.proxy-cache",
		`{"openid-connect": {"bearer_only": true, "ssl_verify": true}}`:  "plugins.openid-connect.bearer_only",
		`{"openid-connect": {"bearer_only": false, "ssl_verify": true}}`: "",
	} {
		r := &musterv1.Resource{}
		if err := protojson.Unmarshal([]byte(`{"route": {"plugins": `+plugins+`}}`), r); err != nil {
			t.Fatal(err)
		}
		var got string
		for _, f := range fixes() {
			got += f.field(r)
		}
		if got != want {
			t.Errorf("%s: fields %q, want %q", plugins, got, want)
		}
	}
}

func TestFixes_NameWhatTheyDoNotReach(t *testing.T) {
	ssl := func(id string, client *musterv1.SslClient) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: id, Client: client}}})
	}
	changes := []*musterv1.Change{ssl("open", nil), ssl("mutual", &musterv1.SslClient{Ca: "a CA"})}
	inGateway := fixes()[0]
	inCompiler, inScript := inGateway, inGateway
	inCompiler.compiled, inScript.script = true, true
	older, current, envoy := &musterv1.DataPlane{Id: "gw-old", Level: 2}, &musterv1.DataPlane{Id: "gw-new", Level: 3}, &musterv1.DataPlane{Id: "envoy"}
	for name, c := range map[string]struct {
		fix    fix
		level  uint32
		planes []*musterv1.DataPlane
		who    string
	}{
		"an older gateway":      {inGateway, 2, []*musterv1.DataPlane{older, current, envoy}, "reach gateway gw-old (level 2):"},
		"only current gateways": {inGateway, 2, []*musterv1.DataPlane{current, envoy}, ""},
		"an older relay":        {inScript, 2, []*musterv1.DataPlane{envoy}, "reach agent or relay north (level 2):"},
		"a group below the fix": {inCompiler, 2, nil, "reach group g (level 2):"},
		"a group that has it":   {inCompiler, 3, nil, ""},
	} {
		s, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: c.level}}})
		s, _ = s.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: changes}}})
		g, _ := s.Group("g")
		fleet := func() ([]*musterv1.DataPlane, []*musterv1.Relay) {
			return c.planes, []*musterv1.Relay{{Id: "north", Level: 2}}
		}
		warnings, lines := fixWarnings([]fix{c.fix}, g, changes, fleet), missingFixes([]fix{c.fix}, g, fleet)
		if c.who == "" {
			if len(warnings)+len(lines) > 0 {
				t.Errorf("%s: %v, %v", name, warnings, lines)
			}
			continue
		}
		if len(warnings) != 1 || warnings[0].GetField() != "changes[1].put.ssl.client.ca" || !strings.Contains(warnings[0].GetMessage(), c.who) {
			t.Errorf("%s: warnings %v", name, warnings)
		}
		if len(lines) != 1 || !strings.Contains(lines[0], "for ssl/mutual client.ca does not "+c.who) {
			t.Errorf("%s: status %q", name, lines)
		}
	}
}
