package plugins

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/extension"
)

func TestSignedTargets(t *testing.T) {
	guessed := slices.Collect(signedTargets(&extension.Request{Path: "/v4/projects/a/b/c/~d%7Ce", Query: "x=~/"}, 500))
	for _, path := range []string{"/v4/projects/a/b/c/~d%7Ce", "/v4/projects/a%2Fb%2Fc/%7Ed|e", "/v4/projects/a%2fb/c/%7ed%7Ce"} {
		if !slices.Contains(guessed, path+"?x=~/") {
			t.Errorf("%s is not among %d guesses", path, len(guessed))
		}
	}
	known := slices.Collect(signedTargets(&extension.Request{Path: "/a/b", Target: "/%61//b"}, 500))
	if !slices.Equal(known, []string{"/a/b", "/%61//b"}) {
		t.Errorf("targets of a request whose target is known = %q", known)
	}
}

func TestSignedTargets_HaveTheDecodedPathUnlessItIsAnotherTarget(t *testing.T) {
	for path, want := range map[string]bool{
		"/a%20b": true, "/ann%40b.test": true, "/caf%C3%A9": true, "/100%25": true,
		"/a%252Fb": false, "/a%2541": false, "/a%3Fx=1": false, "/a%0Adate:%20x": false,
	} {
		plain, _ := url.PathUnescape(path) // it is valid
		for _, target := range []string{"", path + "?q=%20"} {
			if got := slices.Contains(slices.Collect(signedTargets(&extension.Request{Path: path, Query: "q=%20", Target: target}, 1)), plain+"?q=%20"); got != want {
				t.Errorf("%s may be signed as %q: %t, want %t", path, plain, got, want)
			}
		}
	}
}

func TestSpellings_AreBoundedAndMeanTheSamePath(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		path := "/" + strings.Join(rapid.SliceOf(rapid.SampledFrom([]string{"a", "b/", "~", "%7C", "%7B", "%252F", "%257C"})).Draw(t, "path"), "")
		limit := rapid.IntRange(1, 100).Draw(t, "limit")
		want, _ := url.PathUnescape(path) // it is valid
		all := spellings(path, limit)
		for _, spelling := range all {
			if got, err := url.PathUnescape(spelling); err != nil || got != want || len(all) > limit {
				t.Fatalf("%d spellings, among them %q", len(all), spelling)
			}
		}
	})
}
