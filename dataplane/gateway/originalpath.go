package gateway

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// ambiguousPath refuses a path that a route cannot forward as the client wrote it.
var ambiguousPath = &reply{status: http.StatusBadRequest, reason: "ambiguous_original_path"}

// keepOriginalPath notes the path for the upstream if the request's route forwards the original one. The result is
// always a spelling of the path that the upstream would get otherwise, so a rewrite cannot be evaded by a spelling
// that it does not match.
func (x *exchange) keepOriginalPath() *reply {
	x.upstreamPath = ""
	if !x.route.match.original || x.route.forward == nil {
		return nil
	}
	path, normal := x.route.rewritten(x.clientPath), cmp.Or(http1.FirstValue(x.in.Header, normalPathHeader), x.path)
	if hasDotSegment(x.clientPath) || hasDotSegment(path) || beginsWithHost(path) || !samePath(path, x.route.rewritten(normal)) {
		return ambiguousPath
	}
	x.upstreamPath = path
	return nil
}

// restorePath makes the client's own path the one with which it repeats its request after a redirect. Normalized, the
// path could name another resource of an upstream that gets original paths. The virtual host decides, because a
// redirect can precede the request's route; the repeated request is routed and guarded again.
func (x *exchange) restorePath() {
	if x.vhost.originalPaths && !beginsWithHost(x.clientPath) {
		x.path = x.clientPath
	}
}

// hasDotSegment reports whether an upstream may find the segment `.` or `..` in a path. Upstreams differ in
// whether they decode first, take a backslash for a slash, and ignore what follows a semicolon.
func hasDotSegment(path string) bool {
	decoded, _ := url.PathUnescape(path) // samePath refuses an invalid escape
	for segment := range strings.FieldsFuncSeq(decoded, func(c rune) bool { return c == '/' || c == '\\' }) {
		if name, _, _ := strings.Cut(segment, ";"); name == "." || name == ".." {
			return true
		}
	}
	return false
}

// samePath reports whether two paths are valid, and equal once they are normalized.
func samePath(a, b string) bool {
	a, validA := canonicalPath(escapedSlashes.Replace(a))
	b, validB := canonicalPath(escapedSlashes.Replace(b))
	// With a last segment, because mergeSlashes leaves two slashes of a path that has nothing else.
	return validA && validB && mergeSlashes(a+"x") == mergeSlashes(b+"x")
}

// beginsWithHost reports whether a URL parser takes the first segment of a path for a host. It would then read
// //x/admin as /admin, whose guards the request has not met.
func beginsWithHost(path string) bool {
	return strings.HasPrefix(path, "//") || strings.HasPrefix(path, `/\`)
}
