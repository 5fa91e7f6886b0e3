package plugin

import (
	"regexp"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func proxyCache() Plugin {
	return Plugin{
		Name: "proxy-cache",
		Text: `Caches upstream responses.

Apisix-Cache-Status reports HIT, MISS or BYPASS, and the method PURGE removes a cached response. Each data
plane caches 64 MiB in memory, of responses up to 1 MiB, separately for each route and with one variant (Vary)
per key. Responses marked private, no-store or no-cache are not cached. Local rate limits do not count hits.

With consumer_isolation the key also includes forward-auth's request_headers and upstream_headers and, with
opa, Cookie and send_headers_upstream. If a policy or the upstream identifies callers by something else, add
that to cache_key.

A hit would be served before a route's restrictions and csrf, so such a route is not cached and reports
BYPASS. Restrictions in global rules run first and do not prevent caching. In a global rule the plugin has no
effect.

Envoy needs [an agent](extensions.md) for this plugin; without one every request goes upstream.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: catalogue
        uris: [/catalogue/*]
        plugins:
          proxy-cache: {cache_strategy: memory, cache_ttl: 60}`,
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"cache_strategy": {"type": "string", "default": "disk", "enum": ["disk", "memory"], "description": "With disk, a response's Cache-Control or Expires takes precedence over cache_ttl. Both cache in memory."},
				"cache_ttl": {"type": "integer", "minimum": 1, "description": "How long a response is cached, in seconds: by default 300 with memory, 10 with disk."},
				"cache_key": {"type": "array", "minItems": 1, "default": ["$host", "$request_uri"], "items": {"type": "string"}, "description": "Strings and variables that form the cache key. The body is not part of the key."},
				"cache_method": {"type": "array", "minItems": 1, "default": ["GET", "HEAD"], "items": {"type": "string", "enum": ["GET", "HEAD", "POST"]}, "description": "The methods that are cached."},
				"cache_http_status": {"type": "array", "minItems": 1, "default": [200, 301, 404], "items": {"type": "integer", "minimum": 200, "maximum": 599}, "description": "The status codes that are cached."},
				"cache_bypass": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Variables. If one is neither empty nor 0, the request goes upstream."},
				"no_cache": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Variables. If one is neither empty nor 0, the response is not cached."},
				"cache_control": {"type": "boolean", "default": false, "description": "Whether only the response's headers determine how long it is cached, and the request's Cache-Control is respected."},
				"cache_set_cookie": {"type": "boolean", "default": false, "description": "Whether responses that set cookies are cached."},
				"consumer_isolation": {"type": "boolean", "default": true, "description": "Whether responses are cached separately per consumer, login and Authorization value."},
				"hide_cache_headers": {"type": "boolean", "default": false, "description": "Whether Cache-Control and Expires are removed from responses."},
				` + unused(`cache_zone max_resp_body_size`) + `
			}
		}`),
		Watches: true,
		Check:   checkCacheVariables,
		CheckNew: func(config Config) resource.Problems {
			if config.where != resource.WhereGlobalRule {
				return nil
			}
			return resource.Problems{{Code: resource.CodeUnsupported, Warning: true, Message: "has no effect: hits would be served before the routes' restrictions", Hint: "use the plugin on services"}}
		},
		Compile: func(out *Output, config Config) {
			if out.object.Kind != musterv1.Kind_KIND_ROUTE {
				return
			}
			out.owner = out.object // routes of one service may guard the same URL differently
			if !out.restricted {
				out.call("proxy-cache", config.withDefaults(), failOpen)
				return
			}
			// For the requests that a _meta.filter frees of the restriction.
			out.deliver("proxy-cache", out.owner.String(), config.withDefaults())
			out.ResponseHeaders = append(out.ResponseHeaders, &corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: "apisix-cache-status", Value: "BYPASS"}})
		},
	}
}

// cacheVariable matches what extension.Request.Var knows. Another would be empty, and mix responses up.
var cacheVariable = regexp.MustCompile(`^\$(remote_addr|consumer_name|host|scheme|request_method|request_uri|uri|args|query_string|(http|arg|cookie)_\w+)$`)

func checkCacheVariables(config Config) resource.Problems {
	var problems resource.Problems
	for _, field := range []string{"cache_key", "cache_bypass", "no_cache"} {
		for i, v := range config.GetFields()[field].GetListValue().GetValues() {
			if text := v.GetStringValue(); strings.HasPrefix(text, "$") && !cacheVariable.MatchString(text) {
				problems = append(problems, problemAt(field+"["+strconv.Itoa(i)+"]", resource.CodeUnsupported, "data planes do not support this variable",
					"supported variables are $host, $uri, $request_uri, $args, $scheme, $remote_addr, $consumer_name, $http_..., $arg_... and $cookie_...")...)
			}
		}
	}
	return problems
}
