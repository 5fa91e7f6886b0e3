package plugin

import (
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func proxyCache() Plugin {
	return Plugin{
		Name: "proxy-cache",
		Text: `Caches upstream responses.

Apisix-Cache-Status reports HIT, MISS, EXPIRED, STALE or BYPASS, and the method PURGE removes a cached response.
Each data plane caches 64 MiB in memory, of responses up to 1 MiB, separately for each route and for each
variant (Vary). Responses marked private, no-store, no-cache or X-Accel-Expires: 0 are not cached.

The cache follows RFC 9111. A hit honors If-None-Match, If-Modified-Since and Range. A response's Age counts
against its max-age or Expires, but not against cache_ttl. A successful POST, PUT, PATCH or DELETE removes the
responses for its URI from the data plane that handles it, unless the method is in cache_method. Expired
responses are fetched again, not revalidated. On Envoy a hit without a Content-Type has an empty one.

Local rate limits do not count hits. In APISIX they do with cache_strategy disk, so a route
with disk and a local limit-count or limit-req is not cached. Use memory, or a shared limit.

With consumer_isolation, requests share a response only if they have the same consumer, Authorization and Cookie,
and the same values in headers whose names suggest a secret, such as X-API-Key or X-Auth-Token. They must also agree in
forward-auth's request_headers, the headers that authorization services send upstream, the user of htpasswd-auth and the
certificate of client-cert-auth. Add a credential with another name to cache_key. For pages that are the same for
everybody, set consumer_isolation to false, so that browsers with different cookies share them.

In a global rule the plugin has no effect.

Envoy needs [an agent](../operate/agent-plugins.md) for this plugin; without one every request goes upstream.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: catalogue
        uris: [/catalogue/*]
        plugins:
          proxy-cache: {cache_strategy: memory, cache_ttl: 60}`,
		Position:  accessAt(130),
		variables: cacheVariables,
		Phase:     Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"cache_strategy": {"type": "string", "default": "disk", "enum": ["disk", "memory"], "description": "With disk, a response's X-Accel-Expires, Cache-Control or Expires takes precedence over cache_ttl. Both cache in memory."},
				"cache_ttl": {"type": "integer", "minimum": 1, "description": "How long a response is cached, in seconds: by default 300 with memory, 10 with disk."},
				"cache_key": {"type": "array", "minItems": 1, "default": ["$host", "$request_uri"], "items": {"type": "string"}, "description": "Strings and variables that form the cache key, with all values of a repeated header, argument or cookie. The body is not part of the key."},
				"cache_method": {"type": "array", "minItems": 1, "default": ["GET", "HEAD"], "items": {"type": "string", "enum": ["GET", "HEAD", "POST"]}, "description": "The methods that are cached."},
				"cache_http_status": {"type": "array", "minItems": 1, "default": [200, 301, 404], "items": {"type": "integer", "minimum": 200, "maximum": 599}, "description": "The status codes that are cached."},
				"cache_bypass": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Variables. If one is neither empty nor 0, the request goes upstream and its response is not cached."},
				"no_cache": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Variables. If one is neither empty nor 0, the response is not cached."},
				"cache_control": {"type": "boolean", "default": false, "description": "Whether only the response's headers determine how long it is cached, and the request's Cache-Control is respected."},
				"cache_set_cookie": {"type": "boolean", "default": false, "description": "Whether responses that set cookies are cached."},
				"consumer_isolation": {"type": "boolean", "default": true, "description": "Whether responses are cached separately for each consumer, and each value of Cookie and of the headers with credentials."},
				"hide_cache_headers": {"type": "boolean", "default": false, "description": "Whether Cache-Control and Expires are removed from responses."},
				` + unused(`cache_zone max_resp_body_size`) + `
			}
		}`),
		Check:    checkCacheVariables,
		CheckNew: checkCacheDifferences,
		Compile: func(out *Output, config Config) {
			if out.object.Kind != musterv1.Kind_KIND_ROUTE {
				return
			}
			bypass := cacheMustBeBypassed(out, config)
			out.owner = out.object // routes of one service may guard the same URL differently
			if !bypass && !slices.ContainsFunc(out.configs, answersAll) {
				out.call("proxy-cache", config.withDefaults(), failOpen)
				return
			}
			// For the requests that a _meta.filter frees of the other plugin.
			out.deliver("proxy-cache", out.owner.String(), config.withDefaults())
			if bypass {
				out.ResponseHeaders = append(out.ResponseHeaders, &corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: "apisix-cache-status", Value: "BYPASS"}})
			}
		},
	}
}

// answersAll reports whether a plugin responds to all its requests. Such responses may be meant for one
// caller, and in APISIX they precede the cache.
func answersAll(c Configured) bool {
	return !c.Disabled() && (c.Name == "mocking" || c.Name == "redirect" && c.Config.GetFields()["uri"] != nil)
}

// cacheMustBeBypassed reports whether a hit would skip a plugin that it has to pass in APISIX, and warns of that.
// There a hit from disk comes after the rate limits, and one from memory before them.
func cacheMustBeBypassed(out *Output, config Config) bool {
	if u, is := rewrittenCacheVariable(out, config); is {
		out.warn(u.path, "the route is not cached: proxy-rewrite changes $"+u.name+" first, so different requests could share a response", "use a variable that proxy-rewrite leaves alone")
		return true
	}
	if !out.hasLocalLimit() || config.GetFields()["cache_strategy"].GetStringValue() == "memory" {
		return false
	}
	out.warn("cache_strategy", "the route is not cached: local rate limits cannot count hits, as they do in APISIX with disk",
		"set cache_strategy: memory, with which APISIX does not count hits either, or give the limit policy: group")
	return true
}

func cacheVariables(c Config) []use {
	return variablesIn(catalog.InCacheKeys, "cache_key", "cache_bypass", "no_cache")(c)
}

// rewrittenCacheVariable returns a variable of the cache that the route's proxy-rewrite changes.
func rewrittenCacheVariable(out *Output, config Config) (use, bool) {
	for _, c := range out.configs {
		for _, u := range cacheVariables(config) {
			if c.Name == "proxy-rewrite" && slices.Contains(out.set.Sets(c), Canonical(u.name)) {
				return u, true
			}
		}
	}
	return use{}, false
}

// checkCacheDifferences warns of the fields that act differently in APISIX.
func checkCacheDifferences(config Config) (problems resource.Problems) {
	warn := func(path, message, hint string) {
		problems = append(problems, resource.Problem{Path: path, Code: resource.CodeUnsupported, Warning: true, Message: message, Hint: hint})
	}
	if config.where == resource.WhereGlobalRule {
		warn("", "has no effect: hits would be served before the routes' restrictions", "use the plugin on services")
		return problems
	}
	fields := config.GetFields()
	if size := fields["max_resp_body_size"]; size != nil && size.GetNumberValue() != 1<<20 {
		warn("max_resp_body_size", "has no effect: responses of up to 1 MiB are cached", "remove it")
	}
	if fields["cache_strategy"].GetStringValue() == "memory" {
		return problems
	}
	// With disk, APISIX caches for 10 seconds unless the response says otherwise.
	for _, name := range []string{"cache_ttl", "cache_control", "cache_set_cookie"} {
		if v := fields[name]; v.GetBoolValue() || v.GetNumberValue() != 0 && v.GetNumberValue() != 10 {
			warn(name, "takes effect, but APISIX ignores it with cache_strategy disk", "set cache_strategy: memory, or remove it")
		}
	}
	return problems
}

// checkCacheVariables refuses unknown variables: they would be empty, and mix responses up.
func checkCacheVariables(config Config) resource.Problems {
	var problems resource.Problems
	for _, field := range []string{"cache_key", "cache_bypass", "no_cache"} {
		for i, v := range config.GetFields()[field].GetListValue().GetValues() {
			if name, is := strings.CutPrefix(v.GetStringValue(), "$"); is && (!plainName.MatchString(name) || !catalog.VariableNamed(name).UsableIn(catalog.InCacheKeys)) {
				problems = append(problems, problemAt(field+"["+strconv.Itoa(i)+"]", resource.CodeUnsupported, "data planes do not support this variable",
					"supported variables are "+catalog.VariablesIn(catalog.InCacheKeys))...)
			}
		}
	}
	return problems
}
