package plugin

import (
	"math/rand/v2"
	"regexp"
	"strings"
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
		{`\s\bdrop`, "/a%20drop", "/drop%20"},
		{`union\s+(\bselect|x)`, "/union%20select", "/union%21select"},
		{`(a |b:)\bdrop`, "/b%3Adrop", "/b%20drop"},
		{`^/[^/]+\bor$`, "/%20or", "/%20for"},
		{`\s*\bor\b`, "/a%20or", "/for%20"},
		{`\bunion\b.*\bselect\b`, "/%20union%20select", "/union%20preselect"},
		{`(select|;)\b`, "/%3Bx", "/my%20file"},
		{`:\B-`, "/%3A-", "/%3B-"},
		{`\b(select|union|;)\b`, "/%20select%20", "/selected%20items"},
		{`\b(or|and|=)\b`, "/a%3Db", "/order%20list"},
		{`(drop|--|')\b`, "/%27or", "/dropbox/a%20b"},
		{`[\w\s]+\bor\b`, "/my%20or", "/my%20color"},
		{`union\s.*\bor\b`, "/union%20or", "/union%20color"},
		{`/test\B|;`, "/tests%20x", "/test%20x"},
		{`\S+\s*\bor\b`, "/my%20or", "/my%20color"},
		{`^/api/[^/]+.*\bor\b`, "/api/%20or", "/api/my%20color"},
		{`;\b`, "/%3Bx", "/x%3B"},
	} {
		escaped := withEscapes([]string{c.rule})
		if len(escaped) != 1 {
			t.Fatalf("%s becomes %q", c.rule, escaped)
		}
		if re := regexp.MustCompile(escaped[0]); !re.MatchString(c.blocked) || re.MatchString(c.passed) {
			t.Errorf("%s becomes %s, which must match %s and not %s", c.rule, re, c.blocked, c.passed)
		}
	}
	if got := withEscapes([]string{`\.php`, `^/v1/.*/\w+-[0-9]`, `(?i)a-b\b`}); got != nil {
		t.Errorf("rules without such characters become %q", got)
	}
}

// APISIX matches the decoded path, so whatever a rule finds there must be found in the escaped one.
func TestWithEscapes_MissNothingThatTheDecodedPathMatches(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	atom := func() string {
		return pick(`a`, `b:`, ` `, `\s`, `.`, `[^a]`, `\W`, `-`, `(?:a|:)`, `(?:\ba|:\b)`) + pick("", "", "", "+", "*", "?", "{2}") + pick("", "", `\b`, `\b`, `\B`)
	}
	for range 1000 {
		rule := pick("", "^/") + atom() + atom() + atom() + pick("", "$")
		decoded, escaped := regexp.MustCompile(rule), regexp.MustCompile(strings.Join(append(withEscapes([]string{rule}), rule), "|"))
		for range 50 {
			path := "/"
			for range 1 + random.IntN(5) {
				path += pick("a", "b", " ", ":", "-")
			}
			if sent := strings.NewReplacer(" ", "%20", ":", "%3A").Replace(path); decoded.MatchString(path) && !escaped.MatchString(sent) {
				t.Errorf("%s matches %q, but not %s", rule, path, sent)
				break
			}
		}
	}
}

// Without a warning, a rule must not block more either. Its characters here match no part of an escape.
func TestWithEscapes_KeepBoundariesAfterCharacters(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	atom := func() string {
		return pick(`x`, `y:`, `\s+`, `[x:]{1,2}`, `-`, `(x|:)`, `(?:y|: +)`, `[x:] *`, `y:-?`) + pick("", `\b`, `\B`)
	}
	for range 1000 {
		rule := atom() + atom() + pick("", "$")
		decoded, escaped := regexp.MustCompile(rule), regexp.MustCompile(append(withEscapes([]string{rule}), rule)[0])
		if losesBoundary(rule) {
			t.Fatalf("%s loses a boundary", rule)
		}
		for range 50 {
			path := "/"
			for range 1 + random.IntN(5) {
				path += pick("x", "y", " ", ":", "-")
			}
			if sent := strings.NewReplacer(" ", "%20", ":", "%3A").Replace(path); decoded.MatchString(path) != escaped.MatchString(sent) {
				t.Fatalf("%s on %q differs from %s on %s", rule, path, escaped, sent)
			}
		}
	}
}

func TestWithEscapes_DropBoundariesThatTheyCannotKeep(t *testing.T) {
	re := regexp.MustCompile(withEscapes([]string{`.+(\bor|\band)`})[0])
	if !re.MatchString("/my%20or") || !re.MatchString("/my%20color") {
		t.Errorf("%s misses a path", re)
	}
}

func TestWithEscapes_GrowWithTheRule(t *testing.T) {
	for _, rule := range []string{
		strings.Repeat("(", 300) + strings.Repeat(`\b`, 400) + strings.Repeat(")*", 300),
		strings.Repeat("(", 200) + strings.Repeat(`;x|:y|`, 200) + "z" + strings.Repeat(`)\b`, 200),
		strings.Repeat("(", 200) + " " + strings.Repeat(`)+\b`, 200),
	} {
		if got := withEscapes([]string{rule}); len(got) != 1 || len(got[0]) > 20*len(rule) {
			t.Errorf("%.20s, with %d bytes, becomes %d", rule, len(rule), len(strings.Join(got, "")))
		}
	}
}

func TestCheck_WarnsOfBoundariesThatAreDropped(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{"block_rules": []any{`\bunion\b.*\bselect\b`, `[\w\s](\bor|\Bx)`, `union\s+.*\bor`, `'\s*\bor`}})
	if err != nil {
		t.Fatal(err)
	}
	if got := Set().Check("uri-blocker", resource.WhereRoute, config); len(got) != 1 || !got[0].Warning || got[0].Path != "block_rules[1]" {
		t.Errorf("got %v", got)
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
