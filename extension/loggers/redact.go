package loggers

import (
	"net/url"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// redacted stands for a credential. APISIX logs those; here only a format that names one does.
const redacted = "REDACTED"

// urlHeaders hold URLs, whose queries can repeat that of a request.
var urlHeaders = []string{"referer", "location", "content-location", "x-forwarded-uri", "x-original-uri", "x-original-url"}

// isCredential reports whether a header or query parameter may hold a credential: by its name, which must be in lower case, or
// because a plugin of the group reads one from it.
func (o *origin) isCredential(name string) bool {
	if name == "access-control-allow-credentials" {
		return false
	}
	return resource.IsSecretName(name) || (o != nil && o.host.IsCredentialName(name))
}

// redactURL returns a URL or path without the credentials in its query.
func (o *origin) redactURL(target string) string {
	path, query, has := strings.Cut(target, "?")
	if !has {
		return path
	}
	return path + "?" + o.redactQuery(query)
}

func (o *origin) redactQuery(query string) string {
	parameters := strings.Split(query, "&")
	for i, p := range parameters {
		written, _, hasValue := strings.Cut(p, "=")
		name, err := url.PathUnescape(written)
		if err != nil {
			name = written
		}
		if hasValue && o.isCredential(strings.ToLower(name)) {
			parameters[i] = written + "=" + redacted
		}
	}
	return strings.Join(parameters, "&")
}

// shownVariable is variable for what is sent to a store. A variable that has a whole query lacks the credentials in it.
func (v *view) shownVariable(name string) string {
	switch value := v.variable(name); catalog.VariableNamed(name).Name {
	case "args", "query_string":
		return v.from.redactQuery(value)
	case "request_uri":
		return v.from.redactURL(value)
	case "request":
		return v.Method + " " + v.from.redactURL(v.URI) + " " + v.Protocol
	default:
		if name == "http_referer" {
			return v.from.redactURL(value)
		}
		return value
	}
}
