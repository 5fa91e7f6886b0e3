package resource_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestCode_OnlyEnvAndSecretFieldsAreSecret(t *testing.T) {
	const code = `return "https://ann:word@a.test/?token=abc", "https://ann:***@a.test"`
	file, problems := resource.DecodeFile("f.yaml", fmt.Appendf(nil, `
custom_plugins: [{name: own, source: %q, env: {PLAIN: value, KEY: "$env://KEY"}}]
routes: [{id: r, uri: /, plugins: {own: {token: abc, name: n}, serverless-pre-function: {functions: [%[1]q, "$env://CODE"]}}}]
`, code))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for i, want := range []struct{ masked, refs []string }{{[]string{"env.PLAIN"}, []string{"$env://KEY"}}, {[]string{"plugins.own.token"}, nil}} {
		r := file.Resources[i]
		var masked []string
		for _, f := range resource.DiffFields(r, resource.Redact(r)) {
			masked = append(masked, f.Path)
		}
		if refs := resource.SecretRefs(r); !slices.Equal(masked, want.masked) || !slices.Equal(refs, want.refs) || resource.HasMask(r) {
			t.Errorf("%s: masked %v, references %v, has a mask: %v", resource.KeyOf(r), masked, refs, resource.HasMask(r))
		}
		if back, _, missing := resource.Unmask(resource.Redact(r), r); !proto.Equal(back, r) || len(missing) > 0 {
			t.Errorf("unmasked to %v, without %v", back, missing)
		}
	}
	served := resource.WithSecrets(file.Resources[0], func(string) (string, bool) { return "resolved", true })
	if got := served.GetCustomPlugin().GetEnv()["KEY"]; got != "resolved" {
		t.Errorf("the variable is served as %q", got)
	}
}

func TestValidate_CustomPlugins(t *testing.T) {
	many := map[string]string{}
	for i := range 65 {
		many[fmt.Sprint("V", i)] = ""
	}
	for _, c := range []struct {
		plugin *musterv1.CustomPlugin
		want   string
	}{
		{&musterv1.CustomPlugin{Id: "a.b_c-1", Source: "\treturn {}\r\n"}, ""},
		{&musterv1.CustomPlugin{Id: "datadog", Source: "x"}, ""},
		{&musterv1.CustomPlugin{Id: "cors", Source: "x"}, "built-in"},
		{&musterv1.CustomPlugin{Id: "Own", Source: "x"}, "not a valid name"},
		{&musterv1.CustomPlugin{Id: "a"}, "no source"},
		{&musterv1.CustomPlugin{Id: "a", Source: "$env://CODE"}, "cannot be a reference"},
		{&musterv1.CustomPlugin{Id: "a", Source: strings.Repeat(" ", 64<<10+1)}, "at most 65536"},
		{&musterv1.CustomPlugin{Id: "a", Source: "\n[[-----BEGIN EC PRIVATE KEY-----]]"}, "line 2: code must not contain a private key"},
		{&musterv1.CustomPlugin{Id: "a", Source: "-- \u202e"}, "U+202E"},
		{&musterv1.CustomPlugin{Id: "a", Source: "x", Env: many}, "65 variables"},
		{&musterv1.CustomPlugin{Id: "a", Source: "x", Env: map[string]string{"A": strings.Repeat("a", 64<<10)}}, "65537 bytes"},
		{&musterv1.CustomPlugin{Id: "a", Source: "x", Env: map[string]string{"A=b": ""}}, "variable's name"},
	} {
		got := resource.Validate(&musterv1.Resource{Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: c.plugin}}).Error()
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%.80v: %q, want %q", c.plugin, got, c.want)
		}
	}
}
