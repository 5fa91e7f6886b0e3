package plugin

import (
	"regexp"
	"strconv"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

func authRequest() Plugin {
	return Plugin{
		Name: "auth-request",
		Text: `Delegates authorization of each request to an external service, as nginx's auth_request does for oauth2-proxy.
A response with 2xx admits the request. With 401 or 403 the client gets that status, or for 401 a redirect to signin.
Any other status, and a service that is unavailable, give 500. APISIX has no such plugin.

The service gets the request's headers, as they are after proxy-rewrite, without the body. The plugin sets
X-Original-URL, X-Original-URI, X-Original-Method, X-Auth-Request-Redirect, X-Scheme, X-Real-IP and X-Forwarded-For,
and removes X-Forwarded-Uri and X-Forwarded-Method. The service's Set-Cookie headers are added to the response.

uri, signin and headers take the [variables](variables.md) of cache keys, $request_id and $escaped_request_uri. In
URLs their values are percent-encoded, except those that are parts of the request's URL. A request that would put ..
into the path of uri, or whose Host is not a name or address with an optional port, gets 400.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      auth-request:
        uri: http://oauth2-proxy.internal:4180/oauth2/auth
        signin: https://$host/oauth2/start?rd=$escaped_request_uri
        upstream_headers: [X-Auth-Request-User]
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:    accessAt(90),
		Sets:        headersIn("upstream_headers"),
		Renames:     "upstream_headers",
		Inspects:    always("request_method", "http_"),
		Delivery:    commonDelivery,
		Environment: Environment{Needed: "uri signin", Related: "ssl_ca"},
		Phase:       Restricting,
		templates:   []string{"uri", "signin", "headers"},
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"uri": {"type": "string", "maxLength": 4096, "description": "The URL of the service. Only its path and query can have variables, so that no client can choose the service."},
				"method": {"type": "string", "default": "GET", "enum": ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"], "description": "The HTTP method for calling the service."},
				"headers": {"type": "object", "additionalProperties": {"type": "string"}, "description": "Headers to set for the service. An empty value removes one."},
				"upstream_headers": {"type": "array", "items": {"type": "string"}, "description": "Headers of the service's response to send upstream. Client headers with these names are removed, in any spelling, also if the service sends none."},
				"signin": {"type": "string", "maxLength": 4096, "description": "The URL or path to which clients are redirected, with 302, if the service responds with 401."},
				"always_set_cookie": {"type": "boolean", "default": false, "description": "Whether the service's cookies are also added to responses with a status of 400 or above."},
				` + trustFields("the service's") + `,
				"timeout": {"type": "integer", "default": 60000, "minimum": 1, "maximum": 60000, "description": "Response timeout in milliseconds."}
			},
			"required": ["uri"]
		}`),
		Check:   checkAuthRequest,
		Compile: guardCall("auth-request", ""),
	}
}

var (
	urlText   = regexp.MustCompile(`^[!-~]+$`)
	signinURL = regexp.MustCompile(`^(?:(?:https?|\$scheme|\$\{scheme\})://[^/]|/)`)
)

func checkAuthRequest(config Config) resource.Problems {
	var c struct {
		URI, Signin string
		Headers     map[string]string
		Upstream    []string `json:"upstream_headers"`
	}
	config.decode(&c)
	var problems resource.Problems
	add := func(found resource.Problems) { problems = append(problems, found...) }
	if origin, _ := settings.SplitAuthURL(c.URI); parseURL(origin) == nil || !urlText.MatchString(c.URI) {
		add(problemAt("uri", resource.CodeInvalid, "is not a URL with a fixed scheme, host and port", "for example https://auth.example.com/verify$request_uri"))
	}
	add(checkAuthVariables("uri", c.URI))
	if c.Signin != "" && (!signinURL.MatchString(c.Signin) || !urlText.MatchString(c.Signin)) {
		add(problemAt("signin", resource.CodeInvalid, "is not a valid URL or path", "for example https://$host/oauth2/start?rd=$escaped_request_uri"))
	}
	add(checkAuthVariables("signin", c.Signin))
	for _, name := range sortedKeys(c.Headers) {
		path := below("headers", name)
		if fault := resource.HeaderFault(c.Headers[name]); fault != "" {
			add(problemAt(path, resource.CodeInvalid, fault, ""))
		}
		add(checkForwarded(path, name))
		add(checkAuthVariables(path, c.Headers[name]))
	}
	for i, name := range c.Upstream {
		add(checkForwarded("upstream_headers["+strconv.Itoa(i)+"]", name))
	}
	return problems
}

func checkAuthVariables(path, text string) resource.Problems {
	for _, name := range catalog.References(text) {
		if !settings.IsAuthVariable(name) && !resource.IsSecretRef(text) {
			return problemAt(path, resource.CodeUnsupported, "the variable "+name+" is not supported", variablesHint(catalog.InCacheKeys)+", request_id, escaped_request_uri")
		}
	}
	return nil
}
