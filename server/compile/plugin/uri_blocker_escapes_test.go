package plugin

import (
	"regexp"
	"testing"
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
	} {
		escaped := withEscapes([]string{c.rule})
		if len(escaped) != 1 {
			t.Fatalf("%s becomes %q", c.rule, escaped)
		}
		if re := regexp.MustCompile(escaped[0]); !re.MatchString(c.blocked) || re.MatchString(c.passed) {
			t.Errorf("%s becomes %s, which must match %s and not %s", c.rule, re, c.blocked, c.passed)
		}
	}
	if got := withEscapes([]string{`\.php$`, `^/v1/.*/\w+-[0-9]`}); got != nil {
		t.Errorf("rules without such characters become %q", got)
	}
}
