package plugins

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/internal/rewrite"
	"github.com/musterhq/muster/extension/settings"
)

func TestRewriteTarget_ConfinesWhatTheClientInserts(t *testing.T) {
	pair := func(pattern, replacement string) settings.Rewrite {
		return settings.Rewrite{Pairs: []string{pattern, replacement}}
	}
	for _, c := range []struct {
		config     settings.Rewrite
		sent, want string // want is empty for a refusal
	}{
		{pair("^/test/(.*)/(.*)/(.*)", "/$1_$2_$3?a=c"), "/test/plugin/proxy/rewrite?d=e", "/plugin_proxy_rewrite?a=c&d=e"},
		{pair("^(/reflect.*)", "/print?orig=$1"), "/reflect%0Dx", "/print?orig=/reflect%0Dx"},
		{pair("^/s/(.*)", "/find?q=$1&admin=0"), "/s/a&admin=1;b%23", "/find?q=a%26admin=1%3Bb%23&admin=0"},
		{pair("^/s/(.*)", "/find?$1"), "/s/a=1&b=2", "/find?a=1&b=2"},
		{pair("^/s/", "/find?q="), "/s/a&b", "/find?q=a%26b"},
		{pair("^/s/(.*)", "/$1?admin=0"), "/s/a%3Fadmin=1%25", "/a%3Fadmin=1%25?admin=0"},
		{pair("^/s(.*)", "$1?a"), "/s", "/?a"},
		{pair("^/s(.*)", "/pub/$1?a"), "/s../admin", ""},
		{settings.Rewrite{URI: "/u/${arg_id}/x"}, "/?id=a%3Fb", "/u/a%3Fb/x?id=a%3Fb"},
		{settings.Rewrite{URI: "/u/$arg_id/x"}, "/?id=..", ""},
		{settings.Rewrite{URI: "/u/$arg_id/x"}, "/?id=..;a", ""},
		{settings.Rewrite{URI: "/u/$arg_id"}, "/?id=..%5Cadmin", ""},
		{settings.Rewrite{URI: "/u/$arg_id"}, "/?id=%252e%252e", "/u/%252e%252e?id=%252e%252e"},
	} {
		p, r := rewriteTarget{pathRegexes{rewrite.Rule{Rewrite: c.config}}}, &extension.Request{}
		if err := p.prepare(); err != nil {
			t.Fatal(err)
		}
		r.Path, r.Query, _ = strings.Cut(c.sent, "?")
		got := ""
		if p.Request(t.Context(), r) == nil {
			got = r.URI()
		}
		if got != c.want {
			t.Errorf("%v makes %q of %s, want %q", c.config, got, c.sent, c.want)
		}
	}
}
