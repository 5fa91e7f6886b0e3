package console

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// plainPath matches a path that means the same in a URL, a cookie and a redirect.
var plainPath = regexp.MustCompile(`^(/\.*[\w~@:+=%-][\w~@:+=%.-]*)*/?$`)

// CheckPrefix returns why a path cannot be the prefix of [Mount].
func CheckPrefix(prefix string) error {
	first, _, _ := strings.Cut(strings.TrimPrefix(prefix, "/"), "/")
	switch {
	case !plainPath.MatchString(prefix) || strings.Contains(prefix, "%"):
		return fmt.Errorf("the console's path prefix %q is not a path of letters, digits, - and _, such as /muster", prefix)
	case slices.Contains([]string{"v1", "apisix", "api", "console", "metrics", "healthz", "readyz", "openapi.yaml"}, first):
		return fmt.Errorf("the console's path prefix cannot begin with /%s, which the admin port uses; choose another, such as /muster", first)
	}
	return nil
}

// Mount serves a [Console.Handler] at /console/ and at prefix/console/, and redirects the paths above them there.
// Other requests go to next.
func Mount(prefix string, console, next http.Handler) http.Handler {
	prefix = strings.TrimSuffix(prefix, "/")
	prefixed := http.StripPrefix(prefix, console)
	// Without a prefix the location is relative, because a proxy may have removed one.
	location := "console/"
	if prefix != "" {
		location = prefix + root
	}
	above := []string{"/", "/console", prefix, prefix + "/", prefix + "/console"}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, root):
			console.ServeHTTP(w, r)
		case strings.HasPrefix(path, prefix+root):
			prefixed.ServeHTTP(w, r)
		case slices.Contains(above, path) && (r.Method == http.MethodGet || r.Method == http.MethodHead):
			w.Header().Set("Location", location) // http.Redirect would make it absolute
			w.WriteHeader(http.StatusFound)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// rootOf returns the path at which the browser sees the console. Only the page knows it, and sends it as a parameter.
func rootOf(r *http.Request) (string, error) {
	at := cmp.Or(r.URL.Query().Get("root"), root)
	if !plainPath.MatchString(at) || !strings.HasSuffix(at, "/") {
		return "", status.Error(codes.InvalidArgument, "the console's path may have only letters, digits and any of -_.~@:+=%; change the proxy's prefix")
	}
	return at, nil
}

// callbackURL returns where the identity provider sends the browser back to. The provider accepts only registered ones.
func callbackURL(r *http.Request, at string) string { return r.Header.Get("Origin") + at + "callback" }
