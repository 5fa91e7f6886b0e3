package gateway

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
)

// A valid path is refused if it has a dot segment in any spelling or begins with two slashes, and is otherwise sent as it is.
func FuzzKeepOriginalPath(f *testing.F) {
	for _, path := range []string{"/a/%2F/b", "//a%2Fb|c", `/a\..\b`, "/a/%2e%2E;x/b", "/a%5c.%2Fb", "/a/..%3b/b", "/a/.../b", "/%", "//"} {
		f.Add(path)
	}
	ambiguous := regexp.MustCompile(`(?i)^/[/\\]|(/|\\|%2f|%5c)(\.|%2e){1,2}($|/|\\|;|%2f|%5c|%3b)`)
	f.Fuzz(func(t *testing.T, path string) {
		x := &exchange{
			in: &http.Request{RequestURI: path}, chain: &filterChain{unescapeSlashes: true, normalizePath: true, mergeSlashes: true},
			route: &route{match: routeMatch{original: true}, forward: &forward{}},
		}
		if !strings.HasPrefix(path, "/") || strings.Contains(path, "?") || x.parseTarget() != nil || !x.normalize() {
			return
		}
		if refused := x.keepOriginalPath() != nil; refused != ambiguous.MatchString(path) {
			t.Fatalf("%q is refused: %v", path, refused)
		} else if refused {
			return
		}
		if x.upstreamPath != path {
			t.Errorf("%q is sent as %q", path, x.upstreamPath)
		}
	})
}
