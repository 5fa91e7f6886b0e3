package apisixapi

import (
	"net/http"
	"strings"

	"github.com/musterhq/muster/internal/manual"
)

// absent is the error for a path that muster does not have.
func (c *call) absent() error {
	secrets := "secret providers are configured on the servers; use secret managers (" + manual.URL("docs/operate/secrets.md#secret-managers") + ")"
	const templates = "service templates and publishing are not supported; write to /apisix/admin/services of each group, and use `muster history` and `muster rollback` for versions"
	path := baseURL.ReplaceAllString(c.r.URL.EscapedPath(), "/") + "/"
	if c.exact && strings.HasPrefix(path, "/api/") {
		return fail(http.StatusNotFound, "API7's paths are not below /groups/GROUP; give adc and a7 the server's URL, and the group as an option")
	}
	for prefix, alternative := range map[string]string{
		"/apisix/admin/protos":           "protos are not supported, because there is no grpc-transcode; proxy gRPC with an upstream whose scheme is grpc",
		"/apisix/admin/secrets":          secrets,
		"/apisix/admin/secret_providers": secrets,
		"/apisix/admin/schema":           "this path is not supported; use /apisix/admin/configs/validate, /apisix/admin/plugins/NAME or `muster explain`",
		"/apisix/admin/configs":          "the API of APISIX's standalone mode is not supported; use `muster sync` for a whole configuration, and the mode apisix in APISIX's ingress controller",
		"/api/services":                  templates,
		"/api/tokens":                    "tokens are API keys; use `muster api-key create` or /v1/api-keys",
		"/api/login":                     "there are no passwords; send an API key in X-API-KEY",
		"/api/users":                     "users come from an identity provider; see " + manual.URL("docs/operate/sso.md"),
	} {
		if strings.HasPrefix(path, prefix+"/") {
			// a7 tolerates both statuses, and prints the message of a 400 only.
			if c.r.Method != http.MethodGet || (!c.exact && toolOf(c.r, true) == a7) {
				return invalid("%s", alternative)
			}
			return fail(http.StatusNotFound, "%s", alternative)
		}
	}
	return fail(http.StatusNotFound, "there is no path %.200q; /openapi.yaml lists the paths", c.r.URL.Path)
}

// notAllowed is the error for a method that the routes of a path lack.
func (c *call) notAllowed(routes []route) error {
	for _, r := range routes {
		c.w.Header().Add("Allow", r.method)
	}
	if strings.HasSuffix(c.r.URL.Path, adminPath+"plugins/reload") {
		return fail(http.StatusMethodNotAllowed, "plugins are built into muster, so there is nothing to reload; remove this request")
	}
	return fail(http.StatusMethodNotAllowed, "this path supports only %s", strings.Join(c.w.Header().Values("Allow"), ", "))
}
