package upgrade

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/resource"
)

func TestForwardedCredentials_ListsPluginsWithoutTheField(t *testing.T) {
	for text, want := range map[string][]string{
		`routes: [{id: r, uri: /, plugins: {key-auth: {}}}]`:              {"plugins.key-auth.hide_credentials"},
		`services: [{id: s, plugins: {basic-auth: {}, hmac-auth: {}}}]`:   {"plugins.basic-auth.hide_credentials", "plugins.hmac-auth.hide_credentials"},
		`global_rules: {htpasswd-auth: {}}`:                               {"plugins.htpasswd-auth.hide_credentials"},
		`global_rules: {key-auth: {hide_credentials: false}}`:             nil,
		`global_rules: {key-auth: {hide_credentials: true}}`:              nil,
		`global_rules: {key-auth: {_meta: {disable: true}}}`:              nil,
		`routes: [{id: r, uri: /, plugins: {jwt-auth: {}}}]`:              nil,
		`consumers: [{username: alice, plugins: {key-auth: {key: abc}}}]`: nil,
		`plugin_configs: [{id: p, plugins: {multi-auth: {auth_plugins: [{jwt-auth: {}}, {key-auth: {}}]}}}]`: {
			"plugins.multi-auth.auth_plugins[1].key-auth.hide_credentials",
		},
	} {
		file, problems := resource.DecodeFile("f", []byte(text))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		var got []string
		for _, r := range file.Resources {
			for _, o := range forwardedCredentials(r) {
				got = append(got, o.path)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}
