package plugin

import (
	"regexp"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestDeprecated_Effect(t *testing.T) {
	plugins := map[string]*structpb.Struct{
		"cors":           config(t, `{}`),
		"ip-restriction": config(t, `{"whitelist": ["192.0.2.1"]}`),
		"key-auth":       config(t, `{"hide_credentials": true}`),
		"limit-count":    config(t, `{"count": 7, "time_window": 60, "rejected_code": 429}`),
	}
	route := &musterv1.Route{Id: "r", Plugins: map[string]*structpb.Struct{"proxy-rewrite": config(t, `{"regex_uri": ["^/a/(.*)", "/$1"]}`)}}
	ofRoute, routeProblems := Set().Route("r", Merge(&musterv1.Service{Id: "s", Plugins: plugins}, route))
	ofRule, ruleProblems := Set().GlobalRule("g", Of(resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: "g"}, resource.WhereGlobalRule, plugins))
	if problems := append(routeProblems, ruleProblems...); len(problems) > 0 {
		t.Fatal(problems)
	}
	if r := ofRoute.Rewrite; r.Pattern != "^/a/(.*)" || r.Substitution != "/$1" {
		t.Errorf("rewrite %+v", r)
	}
	chain := Chain()
	for prefix, e := range map[string]*Effect{"": ofRoute, GlobalPrefix: ofRule} {
		if !e.HidesKeys || e.PerFilter[prefix+"key-auth"] == nil || len(e.Limits) == 0 {
			t.Errorf("%q: effect %+v", prefix, e)
		}
		for _, l := range e.Limits {
			if l.Filter != prefix+"limit-count-429" || l.Descriptor.GetTokenBucket().GetMaxTokens() != 7 || len(l.RateLimit.GetActions()) != len(l.Descriptor.GetEntries()) {
				t.Errorf("%q: limit %+v", prefix, l)
			}
		}
		for name := range e.PerFilter {
			if !slices.ContainsFunc(chain, func(f Filter) bool { return f.Name == name && f.TypeURL != "" && f.Discovered == (f.Config == nil) }) {
				t.Errorf("filter %s is not in the chain", name)
			}
		}
	}
}

// An Effect must never drop a guard silently.
func TestDeprecated_EffectReportsWhatItLacks(t *testing.T) {
	for name, text := range map[string]string{
		"uri-blocker":   `{"block_rules": ["x"]}`,
		"key-auth":      `{"_meta": {"filter": [["arg_a", "==", "b"]]}}`,
		"proxy-rewrite": `{"regex_uri": ["a", "/b", "c", "/d"]}`,
		"limit-count":   `{"count": 1, "time_window": 1, "policy": "group"}`,
	} {
		if _, problems := Set().Route("r", Merge(nil, &musterv1.Route{Id: "r", Plugins: map[string]*structpb.Struct{name: config(t, text)}})); len(problems) != 1 || problems[0].Code != resource.CodeUnsupported {
			t.Errorf("%s: %v", name, problems)
		}
	}
}

func TestDeprecated_KeyAuth(t *testing.T) {
	for text, want := range map[string]string{`{"key": "k"}`: "k", `{}`: "", `{"key": "k", "_meta": {"disable": true}}`: ""} {
		if key, ok := Set().Key(map[string]*structpb.Struct{"key-auth": config(t, text)}, resource.WhereConsumer); key != want || ok != (want != "") {
			t.Errorf("%s: %q, %v", text, key, ok)
		}
	}
	p := keyAuth()
	shared := func(name string, used bool) proto.Message {
		return p.Shared[slices.IndexFunc(p.Shared, func(s Shared) bool { return s.Name == name })].Config(used)
	}
	hider := p.Filters[slices.IndexFunc(p.Filters, func(f Filter) bool { return f.Name == KeyHideFilter && f.When == HideHeader })]
	for name, pair := range map[string][2]proto.Message{
		"KeyAuth":    {KeyAuth(), shared(KeyShardName(KeyShards-1), true)},
		"KeyChooser": {KeyChooser(), shared("key-auth", true)},
		"KeyRefuser": {KeyRefuser(), shared("key-auth", false)},
		"KeyAnchor":  {KeyAnchor(), p.Filters[0].Config},
		"KeyHider":   {KeyHider(), hider.Common},
		"RateLimit":  {RateLimit("limit-count"), rateLimit("limit-count").Config(true)},
	} {
		if !proto.Equal(pair[0], pair[1]) {
			t.Errorf("%s differs from what the compiler uses", name)
		}
	}
}

func TestDeprecated_Rewrite(t *testing.T) {
	if got := Rewritten("/v1/(.)", "/$1", "/x/v1/a/v1/b"); got != "/x/a/v1/b" {
		t.Errorf("Rewritten = %s", got)
	}
	if regex, replacement := RegexRewrite("/v1/(.)", "/$1"); regexp.MustCompile(regex).NumSubexp() != 4 || replacement != `\1/\3\4` {
		t.Errorf("RegexRewrite = %s, %s", regex, replacement)
	}
}
