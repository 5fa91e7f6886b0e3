package plugin

import (
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/resource"
)

func affinityCookie() Plugin {
	return Plugin{
		Name: "affinity-cookie",
		Text: `Keeps a browser on one upstream node (sticky sessions) by setting the cookie that the upstream hashes, if the
request lacks it. APISIX has no such plugin.

The upstream must have type: chash and hash_on: cookie; its key is the cookie's name. The cookie is HttpOnly. When
nodes are added or removed, a proportional share of the sessions moves. With traffic-split, only the route's own
upstream sets the cookie, and the cookie does not choose among upstreams.`,
		Example: `
services:
  - name: shop
    upstream:
      type: chash
      hash_on: cookie
      key: route
      nodes: [{host: 10.0.0.5, port: 8080}, {host: 10.0.0.6, port: 8080}]
    plugins:
      affinity-cookie: {max_age: 86400, same_site: Lax}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Environment: Environment{Needed: "domain"},
		Phase:       Rewriting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"path": {"type": "string", "default": "/", "maxLength": 1024, "pattern": "^/[!-:<-~]*$", "description": "The cookie's Path."},
				"domain": {"type": "string", "maxLength": 253, "pattern": "^[0-9A-Za-z_.-]+$", "description": "The cookie's Domain."},
				"max_age": {"type": "integer", "default": 0, "minimum": 0, "maximum": 2147483647, "description": "The cookie's lifetime in seconds; 0 is the browser's session."},
				"same_site": {"type": "string", "enum": ["None", "Lax", "Strict"], "description": "The cookie's SameSite. Browsers accept None only with secure."},
				"secure": {"type": "boolean", "default": false, "description": "Whether the cookie is sent over HTTPS only."}
			}
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Compile: compileAffinityCookie,
	}
}

func compileAffinityCookie(out *Output, config Config) {
	var c struct {
		Path, Domain string
		MaxAge       int64  `json:"max_age"`
		SameSite     string `json:"same_site"`
		Secure       bool
	}
	config.decode(&c)
	cookie := &routev3.RouteAction_HashPolicy_Cookie{Path: c.Path, Ttl: durationpb.New(time.Duration(c.MaxAge) * time.Second)}
	add := func(wanted bool, name, value string) {
		if wanted {
			cookie.Attributes = append(cookie.Attributes, &routev3.RouteAction_HashPolicy_CookieAttribute{Name: name, Value: value})
		}
	}
	add(c.Domain != "", "Domain", c.Domain)
	add(c.SameSite != "", "SameSite", c.SameSite)
	add(c.Secure, "Secure", "")
	out.Tuning.Cookie = cookie
}
