package plugins

import (
	"iter"
	"net/url"
	"regexp"
	"strings"

	"github.com/musterhq/muster/extension"
)

// signedTargets lists at most limit+1 request targets that a client may have signed, the likeliest first.
// Envoy normalizes the path before anything can read it, so there they are guessed. Each guess
// decodes to the path that goes upstream, so a signature never fits another resource.
func signedTargets(r *extension.Request, limit int) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield(r.URI()) {
			return
		}
		if path, ok := decodedPath(r.Path); ok && !yield(path+r.URI()[len(r.Path):]) {
			return
		}
		if r.Target != "" {
			yield(r.Target)
			return
		}
		for _, path := range spellings(r.Path, limit)[1:] {
			if !yield(path + r.URI()[len(r.Path):]) {
				return
			}
		}
	}
}

// ambiguous matches what would make a decoded path the spelling of another target, or more lines of the signed text.
var ambiguous = regexp.MustCompile(`%[[:xdigit:]]{2}|[?[:cntrl:]]`)

// decodedPath returns a path as APISIX's clients sign it, if that is another text and stands for no other path.
func decodedPath(path string) (string, bool) {
	plain, err := url.PathUnescape(path)
	return plain, err == nil && plain != path && !ambiguous.MatchString(plain)
}

// spellings lists a normalized path, and up to limit-1 ways in which clients commonly write it: with
// escaped tildes, without the escapes that normalization adds, and with more and more escaped slashes.
func spellings(path string, limit int) []string {
	all := []string{path}
	for _, other := range [...][2]string{{"~", "%7E"}, {"~", "%7e"}, {"%7C", "|"}, {"%5E", "^"}, {"%7B", "{"}, {"%7D", "}"}} {
		for _, s := range all {
			if len(all) < limit && strings.Contains(s, other[0]) {
				all = append(all, strings.ReplaceAll(s, other[0], other[1]))
			}
		}
	}
	for i := 0; i < len(all); i++ {
		s := all[i]
		upper, lower := strings.LastIndex(s, "%2F"), strings.LastIndex(s, "%2f")
		for at := max(upper, lower, 0) + 1; at < len(s) && len(all) < limit; at++ {
			if s[at] == '/' && lower < 0 {
				all = append(all, s[:at]+"%2F"+s[at+1:])
			}
			if s[at] == '/' && upper < 0 && len(all) < limit {
				all = append(all, s[:at]+"%2f"+s[at+1:])
			}
		}
	}
	return all
}
