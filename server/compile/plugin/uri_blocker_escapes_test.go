package plugin

import (
	"regexp"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

func TestWithEscapes_MatchThePathAsDecoded(t *testing.T) {
	for _, c := range []struct{ rule, blocked, passed string }{
		{`^/v1/users:purge`, "/v1/users%3apurge", "/v1/users%3Bpurge"},
		{`/my files/`, "/my%20files/a", "/my%2520files/a"},
		{`(?i)/Caf\x{e9}$`, "/CAF%C3%A9", "/caf%C3%A9s"},
		{`a\s+b`, "/a%20%09b", "/a%21b"},
		{`[<>]script`, "/%3Escript", "/%3Dscript"},
		{`^/a.b$`, "/a%3Ab", "/a%3A%3Ab"},
		{`^/a[^/:]b`, "/a%40b", "/a%3Ab"},
		{`^/@{2}x|^/y`, "/%40@x", "/%40x"},
		{`\.php$`, "/a.php%0a", "/a.php%0b"},
		{`\.php$`, "/a.php?", "/a.php?x"},
		{`\bdrop\b`, "/%20drop%20", "/%20drops"},
	} {
		escaped := withEscapes([]string{c.rule})
		if len(escaped) != 1 {
			t.Fatalf("%s becomes %q", c.rule, escaped)
		}
		if re := regexp.MustCompile(escaped[0]); !re.MatchString(c.blocked) || re.MatchString(c.passed) {
			t.Errorf("%s becomes %s, which must match %s and not %s", c.rule, re, c.blocked, c.passed)
		}
	}
	if got := withEscapes([]string{`\.php`, `^/v1/.*/\w+-[0-9]`}); got != nil {
		t.Errorf("rules without such characters become %q", got)
	}
}

func TestCheck_WarnsOfEmptyBlockRules(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{"block_rules": []any{}})
	if err != nil {
		t.Fatal(err)
	}
	if got := Set().Check("uri-blocker", resource.WhereRoute, config); len(got) != 1 || !got[0].Warning || got[0].Path != "block_rules" {
		t.Errorf("got %v", got)
	}
}
