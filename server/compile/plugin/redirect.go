package plugin

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func redirect() Plugin {
	const toHTTPS = `"http_to_https": {"type": "boolean", "default": false, "description": "Whether plain HTTP requests are redirected to the same URL with HTTPS."}`
	return Plugin{
		Name: "redirect",
		Text: `Redirects requests to HTTPS or to a given URL. A redirect by regex_uri is always absolute, with scheme and
host; $host there is the request's host, with its port unless another follows.

With http_to_https, GET and HEAD get 301 and other methods 308; the new URL uses the default port, 443.
Requests that already arrived over HTTPS, including at a trusted proxy, are not redirected. As in APISIX, the
route's authentication runs first, and its restrictions, limits and forward-auth do not run.
A route with uri needs no upstream.

A global rule can have http_to_https. It redirects all plain requests, also those without a route, before any plugin
of a route runs.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins: {redirect: {http_to_https: true}}
    routes:
      - {name: orders, uris: [/orders/*]}
      - {name: moved, uris: [/old-orders], plugins: {redirect: {uri: /orders, ret_code: 301}}}`,
		Position:  rewriteAt(160),
		variables: variablesIn(catalog.InRequestHeaders, "uri"),
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				`+toHTTPS+`,
				"uri": {"type": "string", "minLength": 2, "pattern": "^[!-~]+$", "description": "The redirect target, which may contain [variables](variables.md)."},
				"ret_code": {"type": "integer", "default": 302, "minimum": 300, "maximum": 399, "description": "The status code for uri and regex_uri."},
				"encode_uri": {"type": "boolean", "default": false, "description": "Has no effect: $uri and the groups of regex_uri are already escaped, and the rest is sent as it is."},
				"append_query_string": {"type": "boolean", "default": false, "description": "Whether the request's query string is appended to the redirect target."},
				"regex_uri": {"type": "array", "minItems": 2, "maxItems": 2, "items": {"type": "string"},
					"description": "A regular expression and the replacement for its first match in the path; $1 is its first group. Other paths go upstream."}
			},
			"oneOf": [{"required": ["http_to_https"]}, {"required": ["uri"]}, {"required": ["regex_uri"]}]
		}`).on(`{
			"type": "object",
			"properties": {
				`+toHTTPS+`,
				"uri": {"x-unsupported": "use it on a service, for all its routes"},
				"regex_uri": {"x-unsupported": "use it on a service, for all its routes"},
				`+unused("ret_code encode_uri append_query_string")+`
			},
			"required": ["http_to_https"]
		}`, resource.WhereGlobalRule),
		Check: checkRedirect,
		CheckNew: func(config Config) resource.Problems {
			problems := warnOfEncodedURI(config)
			if pair := regexes(config.GetFields()["regex_uri"]); pair != nil && !strings.HasPrefix(pair[0].Substitution, "http") {
				problems = append(problems, difference("regex_uri[1]", "the Location also has the request's scheme and host; in APISIX it is the path alone",
					"write the whole URL if clients use another host or port than the gateway sees")...)
			}
			return problems
		},
		Compile: compileRedirect,
	}
}

func checkRedirect(config Config) resource.Problems {
	if uri := config.GetFields()["uri"]; uri != nil {
		if _, why := headerValue(uri, catalog.InRequestHeaders); why != "" {
			return problemAt("uri", resource.CodeUnsupported, why, variablesHint(catalog.InRequestHeaders))
		}
	}
	if config.GetFields()["regex_uri"] != nil {
		_, problems := regexRedirect(config, regexes(config.GetFields()["regex_uri"])[0])
		return problems
	}
	return nil
}

// newAddress splits an address into scheme, host, port and path, of which the path may hold groups.
var newAddress = regexp.MustCompile(`^(?:(https?)://(?:\$host\b|\$\{host\}|([^/:$]+))(?::([0-9]{1,5}))?)?((?:/|\$).*)?$`)

var redirectStatuses = map[uint32]routev3.RedirectAction_RedirectResponseCode{
	301: routev3.RedirectAction_MOVED_PERMANENTLY, 302: routev3.RedirectAction_FOUND, 303: routev3.RedirectAction_SEE_OTHER,
	307: routev3.RedirectAction_TEMPORARY_REDIRECT, 308: routev3.RedirectAction_PERMANENT_REDIRECT,
}

// regexRedirect translates regex_uri.
func regexRedirect(config Config, pair Regex) (Answer, resource.Problems) {
	var c redirectConfig
	config.decode(&c)
	parts := newAddress.FindStringSubmatch(pair.Substitution)
	if parts == nil {
		return Answer{}, problemAt("regex_uri[1]", resource.CodeUnsupported, "is not supported: it must be a path, or a URL with http:// or https:// and a fixed host", "for example https://new.example.com/$1")
	}
	pair.Substitution = cmp.Or(parts[4], "/")
	problems := pair.check("regex_uri", 0)
	if strings.Contains(pair.Substitution, "?") {
		problems = append(problems, problemAt("regex_uri[1]", resource.CodeUnsupported, "a query string in the new path is not supported", "write the path alone, or use uri")...)
	}
	status, known := redirectStatuses[c.Status]
	if !known {
		problems = append(problems, problemAt("ret_code", resource.CodeUnsupported, "is not supported with regex_uri", "301, 302, 303, 307 and 308 can")...)
	}
	if len(problems) > 0 {
		return Answer{}, problems
	}
	port, _ := strconv.ParseUint(parts[3], 10, 16)
	if parts[4] == "" { // the slash that stands in for the empty replacement must not double the path's own
		pair.Pattern = "(?:" + pair.Pattern + ")/?"
	}
	regex, replacement := pair.Whole()
	to := &routev3.RedirectAction{
		HostRedirect: parts[2], PortRedirect: uint32(port), ResponseCode: status, StripQuery: !c.Query,
		PathRewriteSpecifier: &routev3.RedirectAction_RegexRewrite{RegexRewrite: &matcherv3.RegexMatchAndSubstitute{
			Pattern: &matcherv3.RegexMatcher{Regex: regex}, Substitution: replacement,
		}},
	}
	if parts[1] != "" {
		to.SchemeRewriteSpecifier = &routev3.RedirectAction_SchemeRedirect{SchemeRedirect: parts[1]}
	}
	return Answer{Path: pair.Pattern, Redirect: to}, nil
}

type redirectConfig struct {
	ToHTTPS bool   `json:"http_to_https"`
	Status  uint32 `json:"ret_code"`
	Query   bool   `json:"append_query_string"`
}

func compileRedirect(out *Output, config Config) {
	var c redirectConfig
	config.decode(&c)
	if config.GetFields()["regex_uri"] != nil {
		answer, _ := regexRedirect(config, out.forEscapedPaths(regexes(config.GetFields()["regex_uri"]))[0])
		out.Answers = append([]Answer{answer}, out.Answers...)
		return
	}
	header := func(name string, match *matcherv3.StringMatcher) *routev3.HeaderMatcher {
		return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: match}}
	}
	if uri := config.GetFields()["uri"]; uri != nil {
		location, _ := headerValue(uri, catalog.InRequestHeaders)
		const query = "%CEL(" + wire.QueryExpression + ")%"
		to := func(end string, match ...*routev3.HeaderMatcher) Answer {
			return Answer{Match: match, Status: c.Status, Headers: map[string]string{"location": out.answerValue(location + end)}}
		}
		switch {
		case !c.Query:
			out.Answers = slices.Insert(out.Answers, 0, to(""))
		case strings.Contains(uri.GetStringValue(), "?"):
			out.Answers = slices.Insert(out.Answers, 0, to("&"+query, header(":path", regexMatcher(`.*\?.+`))), to(""))
		default:
			out.Answers = slices.Insert(out.Answers, 0, to("%CEL("+wire.QueryMarkExpression+")%"+query))
		}
		return
	}
	if !c.ToHTTPS {
		return
	}
	not := func(name, value string) *routev3.HeaderMatcher {
		m := header(name, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: value}})
		m.InvertMatch = true
		return m
	}
	plain := not("x-forwarded-proto", "https") // a trusted proxy may report any scheme
	secure := map[string]string{"location": "https://%REQ(" + wire.HostHeader + "?:AUTHORITY)%%REQ(:PATH)%"}
	// Envoy would compile a regex for the methods again with each change of any route.
	out.Answers = append([]Answer{
		{Match: []*routev3.HeaderMatcher{plain, not(":method", "GET"), not(":method", "HEAD")}, Status: 308, Headers: secure},
		{Match: []*routev3.HeaderMatcher{plain}, Status: 301, Headers: secure},
	}, out.Answers...) // as in API7, before mocking
}
