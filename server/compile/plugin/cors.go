package plugin

import (
	"cmp"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"unicode"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	corsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/cors/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// corsHeaders is the filter that completes the CORS headers of responses other than preflights.
const corsHeaders = "cors-headers"

const (
	corsOrigin         = "access-control-allow-origin"
	corsMethods        = "access-control-allow-methods"
	corsAllowedHeaders = "access-control-allow-headers"
	corsMaxAge         = "access-control-max-age"
	corsExposed        = "access-control-expose-headers"
)

// Origins are the origins that may read a route's responses.
type Origins struct {
	// Match selects their requests.
	Match *routev3.HeaderMatcher
	// Headers allow them.
	Headers []*corev3.HeaderValueOption
}

func cors() Plugin {
	return Plugin{
		Name: "cors",
		Text: `Enables cross-origin resource sharing (CORS): lets pages from other origins read responses, and responds to
preflight requests.

With allow_origins *, every response has the same CORS headers. Otherwise only responses to an allowed origin have
them, and all carry "Vary: Origin". For ** a preflight gets the methods or headers that it asked for.

The gateway responds only to OPTIONS requests that are preflights, with Origin and Access-Control-Request-Method;
APISIX responds to every OPTIONS request. In a global rule that lists origins, the plugin does not apply to the
responses of redirect and mocking.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      cors:
        allow_origins: https://shop.example.com,https://pay.example.com
        allow_methods: GET,POST
        allow_headers: authorization,content-type
        allow_credential: true
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: rewriteAt(40),
		Phase:    Early,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"allow_origins": {"type": "string", "default": "*",
					"description": "Allowed origins, separated by commas. * allows any; ** allows any even with allow_credential."},
				"allow_origins_by_regex": {"type": "array", "minItems": 1, "items": {"type": "string", "minLength": 1, "maxLength": 4096},
					"description": "Regular expressions, one of which must match a part of the origin. They replace allow_origins."},
				"allow_methods": {"type": "string", "default": "*", "description": "Allowed methods, separated by commas; * and ** allow any."},
				"allow_headers": {"type": "string", "default": "*", "description": "Request headers that a page may set, separated by commas; * and ** allow any."},
				"expose_headers": {"type": "string", "description": "Response headers that a page may read, separated by commas."},
				"max_age": {"type": "integer", "default": 5, "minimum": -1, "maximum": 31536000, "description": "How long a browser may cache a preflight response, in seconds; -1 disables caching."},
				"allow_credential": {"type": "boolean", "default": false, "description": "Whether pages may send cookies."},
				"literal_wildcard": {"type": "boolean", "default": false, "description": "Allows allow_origins * together with allow_credential, as nginx does. Browsers still let no page read with cookies."},
				"allow_credentials": {"x-ignored": "the field is allow_credential"},
				"allow_origins_by_metadata": {"x-unsupported": "origins in plugin metadata are not supported"},
				"timing_allow_origins": {"x-unsupported": "Envoy's cors filter does not set Timing-Allow-Origin"},
				"timing_allow_origins_by_regex": {"x-unsupported": "Envoy's cors filter does not set Timing-Allow-Origin"}
			}
		}`),
		Check: checkCors,
		CheckNew: func(config Config) resource.Problems {
			return append(checkCorsLists(config), checkCorsWildcards(config)...)
		},
		Filters: append(sharedCorsFilters(), Filter{Name: corsHeaders, Config: &headermutationv3.HeaderMutation{}}, Filter{Name: "cors", Config: &corsv3.Cors{}}),
		Compile: compileCors,
	}
}

type corsConfig struct {
	AllowOrigins        string   `json:"allow_origins"`
	AllowOriginsByRegex []string `json:"allow_origins_by_regex"`
	AllowMethods        string   `json:"allow_methods"`
	AllowHeaders        string   `json:"allow_headers"`
	ExposeHeaders       string   `json:"expose_headers"`
	MaxAge              int      `json:"max_age"`
	AllowCredential     bool     `json:"allow_credential"`
	LiteralWildcard     bool     `json:"literal_wildcard"`
}

func checkCors(config Config) resource.Problems {
	var c corsConfig
	config.decode(&c)
	problems := checkRegexes("allow_origins_by_regex", c.AllowOriginsByRegex)
	if c.LiteralWildcard && (c.AllowOrigins != "*" || c.AllowOriginsByRegex != nil) {
		problems = append(problems, problemAt("literal_wildcard", resource.CodeConflict, "would allow origins that are not listed", "remove it, or allow every origin with allow_origins *")...)
	}
	for name, value := range map[string]string{"allow_origins": c.AllowOrigins, "allow_methods": c.AllowMethods, "allow_headers": c.AllowHeaders, "expose_headers": c.ExposeHeaders} {
		if c.AllowCredential && value == "*" && !(name == "allow_origins" && (c.AllowOriginsByRegex != nil || c.LiteralWildcard)) {
			problems = append(problems, problemAt(name, resource.CodeConflict, "must not be * when allow_credential is true", "list them, or write **")...)
		}
	}
	return problems
}

// checkCorsLists refuses lists that would break the response that they stand in.
func checkCorsLists(config Config) resource.Problems {
	var c corsConfig
	config.decode(&c)
	var problems resource.Problems
	for name, value := range map[string]string{"allow_origins": c.AllowOrigins, "allow_methods": c.AllowMethods, "allow_headers": c.AllowHeaders, "expose_headers": c.ExposeHeaders} {
		if fault := resource.HeaderFault(oneLine(value)); fault != "" {
			problems = append(problems, problemAt(name, resource.CodeInvalid, fault, "")...)
		}
	}
	return problems
}

// checkCorsWildcards refuses a list with "*", which stands for no origin there.
func checkCorsWildcards(config Config) resource.Problems {
	var c corsConfig
	config.decode(&c)
	if c.AllowOriginsByRegex == nil && c.AllowOrigins != "*" && slices.Contains(words(c.AllowOrigins), "*") {
		return problemAt("allow_origins", resource.CodeInvalid, "* beside commas or spaces allows no origin, as in APISIX", "remove *, or write it alone")
	}
	return nil
}

// withoutAsterisk rewrites an expression that matches the text "*" so that none of its characters is an
// asterisk. Envoy would allow every origin, and no origin contains one.
func withoutAsterisk(regex string) string {
	re, err := syntax.Parse(regex, syntax.Perl)
	if matched, _ := regexp.MatchString(regex, "*"); err != nil || !matched {
		return regex
	}
	var rewrite func(*syntax.Regexp)
	rewrite = func(re *syntax.Regexp) {
		switch {
		case re.Op == syntax.OpAnyChar, re.Op == syntax.OpAnyCharNotNL:
			re.Op, re.Rune = syntax.OpCharClass, []rune{0, '*' - 1, '*' + 1, unicode.MaxRune}
		case re.Op == syntax.OpLiteral && slices.Contains(re.Rune, '*'):
			re.Op = syntax.OpNoMatch
		case re.Op == syntax.OpCharClass:
			var kept []rune
			for r := range slices.Chunk(re.Rune, 2) {
				if r[0] < '*' {
					kept = append(kept, r[0], min(r[1], '*'-1))
				}
				if r[1] > '*' {
					kept = append(kept, max(r[0], '*'+1), r[1])
				}
			}
			if re.Rune = kept; kept == nil {
				re.Op = syntax.OpNoMatch
			}
		}
		for _, sub := range re.Sub {
			rewrite(sub)
		}
	}
	rewrite(re)
	return RegexText(re)
}

func compileCors(out *Output, config Config) {
	var c corsConfig
	config.decode(&c)
	policy := &corsv3.CorsPolicy{
		AllowMethods:                 oneLine(c.AllowMethods),
		AllowHeaders:                 oneLine(c.AllowHeaders),
		ExposeHeaders:                oneLine(c.ExposeHeaders),
		MaxAge:                       strconv.Itoa(c.MaxAge),
		ForwardNotMatchingPreflights: wrapperspb.Bool(false),
	}
	if c.AllowCredential {
		policy.AllowCredentials = wrapperspb.Bool(true)
	}
	switch {
	case c.AllowOriginsByRegex != nil:
		for _, r := range c.AllowOriginsByRegex {
			policy.AllowOriginStringMatch = append(policy.AllowOriginStringMatch, regexMatcher(`(?s:.*)(?:`+withoutAsterisk(r)+`)(?s:.*)`))
		}
	case c.AllowOrigins == "*" || c.AllowOrigins == "**":
		policy.AllowOriginStringMatch = []*matcherv3.StringMatcher{regexMatcher(".*")}
	default:
		for _, o := range words(c.AllowOrigins) {
			if o == "*" {
				continue
			}
			policy.AllowOriginStringMatch = append(policy.AllowOriginStringMatch, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: o}})
		}
	}
	origin := "%REQ(origin)%"
	if c.LiteralWildcard {
		origin = "*"
	}
	origins := originsOf(policy, origin)
	if c.AllowOriginsByRegex == nil && (c.AllowOrigins == "*" || c.AllowOrigins == "**") {
		// Envoy allows every origin if a matcher takes an asterisk.
		policy.AllowOriginStringMatch = []*matcherv3.StringMatcher{{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: "*"}}}
	}
	out.enable("cors", policy)
	out.Preflight = "cors"
	filter := out.shareCors(&c)
	if filter == "" {
		filter = corsHeaders
		out.enable(filter, &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: c.mutations()}})
	}
	if c.LiteralWildcard || c.allowsAll() || c.AllowMethods == "*" || c.AllowHeaders == "*" {
		out.PreflightHeaders = filter // the cors filter would repeat what was asked for
	}
	if c.allowsAll() {
		return
	}
	out.Origins = origins
	// Every response names the site that asked: caches must keep them apart.
	out.ResponseHeaders = append(out.ResponseHeaders, &corev3.HeaderValueOption{
		Header: &corev3.HeaderValue{Key: "vary", Value: "Origin"}, AppendAction: corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD,
	})
}

func (c *corsConfig) allowsAll() bool { return c.AllowOrigins == "*" && c.AllowOriginsByRegex == nil }

// lists returns the headers that tell a browser what it may send.
func (c *corsConfig) lists() []corsList {
	all := []corsList{
		{corsMethods, oneLine(c.AllowMethods), c.AllowMethods == "**"},
		{corsAllowedHeaders, oneLine(c.AllowHeaders), c.AllowHeaders == "**"},
		{corsMaxAge, strconv.Itoa(c.MaxAge), false},
	}
	return slices.DeleteFunc(all, func(l corsList) bool { return l.value == "" || resource.HeaderFault(l.value) != "" })
}

// corsList is a CORS header. If it is echoed, the cors filter gives a preflight what that asked for.
type corsList struct {
	header, value string
	echoed        bool
}

// set returns the mutation that gives the header the value of a format.
func (l corsList) set(format string) *mutationrulesv3.HeaderMutation {
	if !l.echoed {
		return addition(l.header, format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	}
	return addition(l.header, format, corev3.HeaderValueOption_ADD_IF_ABSENT)
}

// mutations returns those of the filter corsHeaders.
func (c *corsConfig) mutations() []*mutationrulesv3.HeaderMutation {
	lists, forAll := c.lists(), c.allowsAll()
	if forAll {
		lists = append(lists, corsList{header: corsOrigin, value: "*"})
		if exposed := oneLine(c.ExposeHeaders); exposed != "" && resource.HeaderFault(exposed) == "" {
			lists = append(lists, corsList{header: corsExposed, value: exposed})
		}
		if c.AllowCredential {
			lists = append(lists, corsList{header: "access-control-allow-credentials", value: "true"})
		}
	}
	for i, l := range lists {
		lists[i].value = strings.ReplaceAll(l.value, "%", "%%")
	}
	switch {
	case forAll:
		return forEveryOrigin(lists)
	case c.LiteralWildcard:
		return append(forAllowedOrigins(lists), addition(corsOrigin, "*", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	return forAllowedOrigins(lists)
}

// forEveryOrigin gives every response the headers. Their values are formats.
func forEveryOrigin(lists []corsList) (changes []*mutationrulesv3.HeaderMutation) {
	for _, l := range lists {
		changes = append(changes, l.set(l.value))
	}
	return changes
}

// forAllowedOrigins adds the headers of preflights to every response that allows an origin, as APISIX does. Their
// values are formats. Mutations have no conditions, so a private header exists only if the origin is allowed.
func forAllowedOrigins(lists []corsList) []*mutationrulesv3.HeaderMutation {
	const value = wire.PrivateHeaderPrefix + "cors"
	changes := []*mutationrulesv3.HeaderMutation{addition(value, "%RESP("+corsOrigin+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)}
	for _, l := range lists {
		changes = append(changes, addition(value, l.value, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS), l.set("%RESP("+value+")%"))
	}
	return append(changes, removal(value))
}

// originsOf translates a policy for routes that answer themselves, nil if it allows no origin. origin is
// the format of Access-Control-Allow-Origin.
func originsOf(policy *corsv3.CorsPolicy, origin string) *Origins {
	var regexes []string
	for _, m := range policy.GetAllowOriginStringMatch() {
		regexes = append(regexes, cmp.Or(m.GetSafeRegex().GetRegex(), regexp.QuoteMeta(m.GetExact())))
	}
	if regexes == nil {
		return nil
	}
	const set = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
	o := &Origins{
		Match:   &routev3.HeaderMatcher{Name: "origin", HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: regexMatcher(strings.Join(regexes, "|"))}},
		Headers: []*corev3.HeaderValueOption{corsHeader(corsOrigin, origin, set)},
	}
	if policy.GetAllowCredentials().GetValue() {
		o.Headers = append(o.Headers, corsHeader("access-control-allow-credentials", "true", set))
	}
	if exposed := policy.GetExposeHeaders(); exposed != "" && resource.HeaderFault(exposed) == "" {
		o.Headers = append(o.Headers, corsHeader(corsExposed, strings.ReplaceAll(exposed, "%", "%%"), set))
	}
	return o
}

func corsHeader(name, format string, action corev3.HeaderValueOption_HeaderAppendAction) *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: name, Value: format}, AppendAction: action}
}

// oneLine joins a list that may be written over several lines. API7's `**` becomes `*`,
// which Envoy answers with what was asked for.
func oneLine(list string) string {
	if list == "**" {
		return "*"
	}
	return strings.Join(words(list), ",")
}
