package settings

import (
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
)

// ClientCertHeaders returns the request headers that client-cert-auth owns: those for the result of the
// verification, the subject, the issuer and the certificate.
func ClientCertHeaders() []string {
	return []string{"ssl-client-verify", "ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"}
}

// authURL matches an origin without variables, and what must follow it.
var authURL = regexp.MustCompile(`^(https?://[^/?#$]+)((?:[/?]|\$(?:request_)?uri\b|\$\{(?:request_)?uri\})[^#]*)?$`)

// SplitAuthURL splits the uri of auth-request into its origin, and its path and query. Both are empty if a
// variable could change the origin.
func SplitAuthURL(uri string) (origin, target string) {
	m := authURL.FindStringSubmatch(uri)
	if m == nil {
		return "", ""
	}
	if m[2] == "" || strings.HasPrefix(m[2], "?") {
		return m[1], "/" + m[2]
	}
	return m[1], m[2]
}

// IsAuthVariable reports whether auth-request has a variable.
func IsAuthVariable(name string) bool {
	return slices.Contains([]string{"escaped_request_uri", "request_id"}, name) || catalog.VariableNamed(name).UsableIn(catalog.InCacheKeys)
}
