package gateway

import (
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// normalized returns the path that routes match, with all the settings that the compiler writes.
func normalized(p string) (string, bool) {
	x := &exchange{path: p, chain: &filterChain{normalizePath: true, unescapeSlashes: true, mergeSlashes: true}}
	ok := x.normalize()
	if x.path == "//" { // the compiler takes it for a spelling of /
		return "/", ok
	}
	return x.path, ok
}

var dotsWithParameters = regexp.MustCompile(`/\.\.?;`)

// checkNormalized compares the result with net/url's implementation of RFC 3986, 5.2.4, on the decoded path.
func checkNormalized(t rapid.TB, raw string) {
	got, ok := normalized(raw)
	decoded, err := url.PathUnescape(raw)
	if valid := err == nil && !strings.Contains(raw, "%00") && !strings.Contains(raw, "#"); !ok || !valid {
		if ok != valid && !strings.Contains(raw, ".;") { // parameters of a dot segment are dropped unread
			t.Fatalf("%q: accepted is %t", raw, ok)
		}
		return
	}
	seen, err := url.PathUnescape(got)
	if err != nil || strings.ContainsFunc(got, func(c rune) bool { return c <= ' ' || c > '~' || c == '?' }) {
		t.Fatalf("%q becomes %q, which is not a valid path", raw, got)
	}
	// An upstream that decodes and cleans the path must find the one that was routed.
	if strings.Contains(seen, `\`) || strings.TrimSuffix(path.Clean(seen), "/") != strings.TrimSuffix(seen, "/") {
		t.Fatalf("%q becomes %q, which an upstream may resolve further", raw, got)
	}
	if dotsWithParameters.MatchString(got) {
		if withoutParameters(got) != "..;" {
			t.Fatalf("%q becomes %q, which is not refused", raw, got)
		}
		return
	}
	if again, _ := normalized(got); again != got {
		t.Fatalf("%q becomes %q, and then %q", raw, got, again)
	}
	if strings.Contains(decoded, ".;") {
		return
	}
	want := (&url.URL{Path: "/"}).ResolveReference(&url.URL{Path: strings.ReplaceAll(decoded, `\`, "/")}).Path
	for strings.Contains(want, "//") {
		want = strings.ReplaceAll(want, "//", "/")
	}
	if seen != want {
		t.Fatalf("%q becomes %q, want %q", raw, seen, want)
	}
}

func TestNormalize_AgreesWithRFC3986(t *testing.T) {
	parts := rapid.SampledFrom([]string{"/", "/", "/", ".", "..", "a", "%2e", "%2E", "%2f", "%5C", `\`, ";", "%3B", "%61", "%25", "%", "2e", "%00", "é", "|", " "})
	rapid.Check(t, func(t *rapid.T) {
		checkNormalized(t, "/"+strings.Join(rapid.SliceOfN(parts, 0, 12).Draw(t, "parts"), ""))
	})
}

func FuzzNormalize(f *testing.F) {
	for _, seed := range []string{"a/../b", "a/%2e%2E/b/.", `a\..%5cb`, "a/..;x/b", "a/%2e%2e;x/b", "a//../b", "%252e%252e/", "a%2", "../../a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		rest, _, _ = cutQuery(rest)
		checkNormalized(t, "/"+rest)
	})
}
