package compile

import (
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// The merged regex takes exactly the paths that have the prefix and in which Go's regexp finds the user's.
func TestBeginningWith_MatchesLikeBoth(t *testing.T) {
	part := rapid.SampledFrom([]string{"a", "ab", "/", "B", ".", ".*", "[ab]+", "(a|b/)*", "(?i:b)", "(a?)*", "a{2}", "^", "$", `\b`, "|", "(?i)", "[^/]"})
	text := rapid.StringMatching(`[abAB/]{0,3}`)
	rapid.Check(t, func(rt *rapid.T) {
		regex := strings.Join(rapid.SliceOfN(part, 0, 5).Draw(rt, "regex"), "")
		stripped, prefix := rapid.SampledFrom([]string{"", "/a"}).Draw(rt, "stripped"), "/"+text.Draw(rt, "prefix")
		merged, ok := beginningWith(stripped, prefix, regex)
		if !ok {
			rt.Skip("too large")
		}
		whole, own := regexp.MustCompile("^"+merged+"$"), regexp.MustCompile(regex)
		for range 20 {
			path := rapid.SampledFrom([]string{prefix, "/"}).Draw(rt, "start") + text.Draw(rt, "rest")
			if got, want := whole.MatchString(path), strings.HasPrefix(path, prefix) && own.MatchString(stripped+path); got != want {
				rt.Fatalf("%s on %s: %v, want %v", merged, path, got, want)
			}
		}
	})
}

func TestMerge_WorksOnceForACondition(t *testing.T) {
	c := &grpcCompiler{merged: map[[3]string]string{}}
	for regex, fits := range map[string]bool{"b$": true, "(?:[ab]?){900}": false} {
		// AllocsPerRun does not count its first call.
		var merged string
		if n := testing.AllocsPerRun(1, func() { merged = c.merge("", "/ab", regex) }); n > 10 || (merged != "") != fits {
			t.Errorf("%s: %q after %v allocations", regex, merged, n)
		}
	}
}
