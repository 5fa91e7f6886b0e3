package level

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func object(t *testing.T, text string) *musterv1.Resource {
	t.Helper()
	r := &musterv1.Resource{}
	if err := protojson.Unmarshal([]byte(text), r); err != nil {
		t.Fatal(err)
	}
	return r
}

func route(fields string) string { return `{"route": {"id": "r", "service_id": "s", ` + fields + `}}` }

// The expected values are what `muster lint` of commit 68ca236 accepts and refuses.
func TestLacks_AtTheFirstLevel(t *testing.T) {
	for _, c := range []struct{ object, lacks, drops string }{
		{route(`"uris": ["/a/*"], "vars": [["arg_a", "==", "1"]], "plugins": {"key-auth": {"_meta": {"disable": true}}}`), "", ""},
		{route(`"plugins": {"limit-count": {"count": 1, "key_type": "var_combination", "key": "$remote_addr ${http_x}", "rejected_code": 429}}`), "", ""},
		{route(`"plugins": {"proxy-rewrite": {"headers": {"set": {"A": "$host, 5$", "B": 1}}}}`), "", ""},
		{`{"consumer": {"username": "a", "plugins": {"key-auth": {"key": "k"}}}}`, "", ""},
		{`{"service": {"upstream": {"nodes": [{"host": "a", "metadata": {"any": 1}}], "keepalive_pool": {"size": 320}}}}`, "", ""},
		{route(`"plugins": {"jwt-auth": {}, "basic-auth": {}}`), "route.plugins.basic-auth", ""},
		{route(`"plugins": {"key-auth": {"anonymous_consumer": "a"}}`), "route.plugins.key-auth.anonymous_consumer", ""},
		{route(`"plugins": {"cors": {"_meta": {"filter": []}}}`), "route.plugins.cors._meta.filter", ""},
		{route(`"plugins": {"limit-count": {"policy": "redis"}}`), "route.plugins.limit-count.policy", ""},
		{route(`"plugins": {"proxy-rewrite": {"headers": {"set": {"A": "$arg_a"}}}}`), "route.plugins.proxy-rewrite.headers.set.A", ""},
		{route(`"plugins": {"limit-count": {"key_type": "constant", "key": "all"}}`), "", ""},
		{route(`"plugins": {"limit-count": {"key": "arg_a"}}`), "route.plugins.limit-count.key", ""},
		{route(`"plugins": {"proxy-rewrite": {"headers": {"set": {"Host": "a"}}}}`), "route.plugins.proxy-rewrite.headers", ""},
		{route(`"plugins": {"proxy-rewrite": {"regex_uri": ["a", "b", "c", "d"]}}`), "route.plugins.proxy-rewrite.regex_uri", ""},
		{route(`"vars": [["uri", "~~", "^/[^/]+$"], ["http_a", "~~", "(a|$)"]]`), "", ""},
		{route(`"vars": [["AND", ["uri", "~~", "^/a(/|$)"]]]`), "route.vars[0][1]", ""},
		{route(`"upstream": {"checks": {"active": {"unhealthy": {"http_failures": 2, "timeouts": 2}}}}`), "", ""},
		{route(`"upstream": {"checks": {"active": {"unhealthy": {"http_statuses": [500]}}}}`), "route.upstream.checks", ""},
		{route(`"uris": ["/a", "/a/:id"]`), "route.uris[1]", ""},
		{route(`"vars": [["server_port", "==", 80]]`), "route.vars[0][0]", ""},
		{route(`"plugin_config_id": "p"`), "route.plugin_config_id", "route.plugin_config_id"},
		{route(`"timeout": {"total": 1}`), "route.timeout.total", "route.timeout.total"},
		{`{"route": {"id": "r"}}`, "route.upstream", ""},
		{`{"service": {"upstreams": [{}, {"tls": {"sni": "a"}}]}}`, "service.upstreams[1].tls.sni", "service.upstreams[1].tls.sni"},
		{`{"consumer": {"plugins": {"limit-count": {}}}}`, "consumer.plugins.limit-count", ""},
		{`{"consumer": {"plugins": {"key-auth": {"key": "$env://K"}}}}`, "consumer", ""},
		{`{"consumer": {"group_id": "g"}}`, "consumer.group_id", ""},
		{`{"plugin_metadata": {"id": "syslog"}}`, "plugin_metadata.metadata", ""},
		{`{"stream_route": {"id": "s"}}`, "stream_route", ""},
		{`{"upstream": {"id": "u"}}`, "upstream", "upstream"},
	} {
		r := object(t, c.object)
		if lacks, drops := First.Lacks(r), First.Drops(r); lacks != c.lacks || drops != c.drops {
			t.Errorf("%s: lacks %q and drops %q, want %q and %q", c.object, lacks, drops, c.lacks, c.drops)
		}
		want := First
		if c.lacks != "" {
			want = Oldest
		}
		if got := Of(r, First); got != want {
			t.Errorf("%s: level %s, want %s", c.object, got, want)
		}
	}
}

// A level lacks what the next one adds, and nothing that neither knows.
func TestLacks_OnlyWhatALaterLevelAdds(t *testing.T) {
	const earlier = "Resource route\nRoute id service_id plugins vars!=OR\ncors@route max_age mode=a|b kind=x\n"
	const later = "Resource route consumer\nRoute id service_id plugins vars name\ncors@route max_age mode=a|b|c kind=x extra\nacl@route\n"
	w := walk{table: parse(earlier).tolerant(parse(later)), kind: "route", values: true}
	for text, want := range map[string]string{
		route(`"plugins": {"cors": {"max_age": 1, "mode": "b", "kind": "y", "typo": 1}, "datadog": {"a": 1}}`): "",
		route(`"plugins": {"cors": {"extra": 1}}`):                                                             ".route.plugins.cors.extra",
		route(`"plugins": {"cors": {"mode": "c"}}`):                                                            ".route.plugins.cors.mode",
		route(`"plugins": {"acl": {}}`):                                                                        ".route.plugins.acl",
		route(`"vars": ["OR"]`):                                                                                ".route.vars[0]",
		route(`"name": "n"`):                                                                                   ".route.name",
		`{"consumer": {}}`:                                                                                     ".consumer",
	} {
		if got := w.message(object(t, text).ProtoReflect()); got != want {
			t.Errorf("%s: lacks %q, want %q", text, got, want)
		}
	}
}

func TestOfFeatures(t *testing.T) {
	if got := OfFeatures([]string{"other", Newest.Feature()}); got != Newest {
		t.Errorf("got %s", got)
	}
	if got := OfFeatures([]string{"other", featurePrefix + "-1"}); got != 0 {
		t.Errorf("got %s for a malformed level", got)
	}
}

func TestLacks_CodeBelowItsLevel(t *testing.T) {
	for text, want := range map[string]string{
		`{"custom_plugin": {"id": "own", "source": "return {}"}}`: "custom_plugin",
		route(`"plugins": {"own": {"a": 1}}`):                     "route.plugins.own",
		`{"global_rule": {"id": "g", "plugins": {"own": {}}}}`:    "global_rule.plugins.own",
		route(`"plugins": {"datadog": {}}`):                       "",
	} {
		r := object(t, text)
		if got := (LuaCode.Level() - 1).Lacks(r); got != want {
			t.Errorf("%s: lacks %q, want %q", text, got, want)
		}
		if got := LuaCode.Level().Lacks(r); got != "" {
			t.Errorf("%s: the level of code lacks %q", text, got)
		}
	}
}

// The table of the level is frozen with its release. A plugin that a later release adds must keep a custom name, or stored
// custom plugins of that name would lose their users.
func TestCustomNames_AreThoseThatTheLevelOfCodeLacks(t *testing.T) {
	text, err := files.ReadFile(LuaCode.Level().String() + ".txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range catalog.Plugins() {
		builtIn := strings.Contains(string(text), "\n"+p.Name+"@") || resource.IsInlineCode(p.Name)
		if resource.IsCustomName(p.Name) == builtIn {
			t.Errorf("resource.IsCustomName(%q) is %v", p.Name, builtIn)
		}
	}
}
