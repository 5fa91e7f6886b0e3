package promote_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

func promoteOne(key resource.Key, source, target, given promote.Objects) ([]*musterv1.Resource, resource.Problems) {
	return promote.Request{Source: source, Target: target, Given: given, Environment: plugin.EnvironmentOf}.Promote([]resource.Key{key})
}

func TestPromote_MatchesUpstreamsWithoutAnIDByName(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "shop"}
	group := func(domain string, names ...string) promote.Objects {
		s := &musterv1.Service{Id: key.ID}
		for _, name := range names {
			s.Upstreams = append(s.Upstreams, &musterv1.Upstream{Name: name, Nodes: []*musterv1.Node{{Host: name + domain}}})
		}
		return promote.Objects{key: {Kind: &musterv1.Resource_Service{Service: s}}}
	}
	puts, problems := promoteOne(key, group(".staging", "green", "red"), group(".production", "blue", "green"), nil)
	if got := puts[0].GetService().GetUpstreams()[0].GetNodes()[0].GetHost(); got != "green.production" {
		t.Errorf("green got the node %s", got)
	}
	if len(problems) != 1 || problems[0].Path != "upstreams[1].nodes" {
		t.Errorf("the target lacks red, but the problems are %v", problems)
	}
}

func TestPromote_KeepsTheTargetsReferencesToSecrets(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: "forms"}
	group := func(secret string) promote.Objects {
		if secret == "" {
			return nil
		}
		plugins := map[string]*structpb.Struct{"csrf": {Fields: map[string]*structpb.Value{"key": structpb.NewStringValue(secret)}}}
		return promote.Objects{key: {Kind: &musterv1.Resource_PluginConfig{PluginConfig: &musterv1.PluginConfig{Id: key.ID, Plugins: plugins}}}}
	}
	const staging, production = "$secret://vault/1/staging/key", "$secret://vault/1/production/key"
	for _, c := range []struct{ source, target, given, want string }{
		{staging, production, "", production},
		{staging, "***", "", "***"},
		{"***", production, "", production},
		{staging, "", production, production},
		{staging, "", "", ""},
	} {
		puts, problems := promoteOne(key, group(c.source), group(c.target), group(c.given))
		got := puts[0].GetPluginConfig().GetPlugins()["csrf"].GetFields()["key"].GetStringValue()
		if refused := len(problems) > 0; refused != (c.want == "") || (!refused && got != c.want) {
			t.Errorf("%+v: got %q and the problems %v", c, got, problems)
		}
	}
}

func TestPromote_ANewUpstreamKeepsTheSourcesScheme(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "shop"}
	group := func(scheme, host string) promote.Objects {
		u := &musterv1.Upstream{Scheme: scheme, Nodes: []*musterv1.Node{{Host: host}}}
		return promote.Objects{key: {Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: key.ID, Upstream: u}}}}
	}
	puts, problems := promoteOne(key, group("https", "staging"), nil, group("", "production"))
	if u := puts[0].GetService().GetUpstream(); u.GetScheme() != "https" || len(problems) > 0 {
		t.Errorf("got %v and the problems %v", u, problems)
	}
}

func TestVariants_IgnoreWhatAPromotionKeeps(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "shop"}
	shop := func(description, node string) promote.Objects {
		return promote.Objects{key: {Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: key.ID, Desc: description, Hosts: []string{node + ".example.com"}, Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: node, Port: 80}}},
		}}}}
	}
	groups := []promote.Objects{shop("", "eu"), shop("new", "us"), nil, shop("", "ap")}
	for i := range 26 {
		groups = append(groups, shop(string(rune('a'+i)), "eu"))
	}
	for _, objects := range groups {
		if objects != nil {
			resource.Normalize(objects[key])
		}
	}
	got := ""
	for _, variants := range promote.Variants(plugin.EnvironmentOf, groups) {
		got += variants[key]
	}
	if want := "ABACDEFGHIJKLMNOPQRSTUVWXYZ??"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestVariants_AnIssuerBelongsToItsGroup(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: "shop"}
	var groups []promote.Objects
	for _, ssl := range []*musterv1.Ssl{{Acme: "staging"}, {Acme: "le"}, {Cert: "cert", Key: "***"}} {
		ssl.Id, ssl.Snis = key.ID, []string{"shop.example.com"}
		r := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}
		resource.Normalize(r)
		groups = append(groups, promote.Objects{key: r})
	}
	if v := promote.Variants(plugin.EnvironmentOf, groups); v[1][key] != v[0][key] || v[2][key] != v[0][key] {
		t.Errorf("got %v", v)
	}
}
