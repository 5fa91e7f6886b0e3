package compile

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// conditions are those of a route beyond host and path.
type conditions struct {
	// proxyless is set for gRPC clients, whose matchers are made from vars. Comparisons of cookies and of X-Forwarded-For
	// then need no alternatives.
	proxyless bool
	// oneCookie makes a repeated cookie unclear, so that a comparison needs no alternatives.
	oneCookie bool

	headers []*routev3.HeaderMatcher
	query   []*routev3.QueryParameterMatcher
	cookies []*routev3.CookieMatcher
	state   []*matcherv3.FilterStateMatcher
	// n counts the conditions as the user wrote them.
	n int
	// vars are the comparisons that were compiled.
	vars []resource.Condition
	// choices are further conditions, of which one must hold: see each.
	choices []*conditions
	// unclear are the requests that cannot be judged: see addUnclear.
	unclear []*conditions
}

// apply writes the conditions into a match.
func (c *conditions) apply(m *routev3.RouteMatch) {
	m.Headers, m.QueryParameters, m.Cookies, m.FilterState = c.headers, c.query, c.cookies, c.state
}

// preflight returns the conditions that a preflight request can meet: it has the URL of the
// request to come and names its method, but has neither its headers nor its cookies.
func (c *conditions) preflight() *conditions {
	const asked = "access-control-request-method"
	p := &conditions{query: c.query, state: c.state}
	p.header(":method", exactly("OPTIONS"), false)
	for _, name := range []string{"origin", asked} {
		p.headers = append(p.headers, &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}})
	}
	for _, h := range c.headers {
		switch h.Name {
		case ":path", wire.RouteKeyHeader, externalAddress:
			p.headers = append(p.headers, h)
		case ":method":
			p.header(asked, h.GetStringMatch(), h.InvertMatch)
		}
	}
	return p
}

// match is the pattern as Envoy matches it: by a regex where requests may carry the path
// in more than one way.
func (p pattern) match() *routev3.RouteMatch {
	switch {
	case p.parameters != "" || hasSpellings(p.literal):
		return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: p.regex()}}}
	case p.exact:
		return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: p.literal}}
	}
	return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: p.literal}}
}

// text is the pattern for a header that holds a path.
func (p pattern) text() *matcherv3.StringMatcher {
	switch m := p.match(); {
	case m.GetSafeRegex() != nil:
		return matching(m.GetSafeRegex().GetRegex())
	case p.exact:
		return exactly(p.literal)
	}
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: p.literal}}
}

func exactly(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: s}}
}

func matching(regex string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{
		SafeRegex: &matcherv3.RegexMatcher{Regex: regex},
	}}
}

// oneOf matches any of the strings.
func oneOf(values []string) *matcherv3.StringMatcher {
	if len(values) == 1 {
		return exactly(values[0])
	}
	return matching(alternatives(values))
}

func alternatives(values []string) string {
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = regexp.QuoteMeta(v)
	}
	return strings.Join(quoted, "|")
}

// conditionsOf translates methods, vars and remote_addrs of a route. A condition with a problem
// is left out, so the result matches at least the route's requests.
func conditionsOf(r *musterv1.Route) (*conditions, resource.Problems) {
	c := &conditions{}
	return c, c.addRoute(r)
}

func (c *conditions) addRoute(r *musterv1.Route) resource.Problems {
	if methods := r.GetMethods(); len(methods) > 0 {
		methods = slices.Clone(methods)
		slices.Sort(methods)
		c.headers = append(c.headers, &routev3.HeaderMatcher{
			Name:                 ":method",
			HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: oneOf(slices.Compact(methods))},
		})
		c.n++
	}
	vars, found := resource.ParseVars(r.GetVars())
	vars = c.parsed(vars, found)
	problems := append(found, c.addAll(vars)...)
	for i := range problems {
		problems[i].Path = "vars" + problems[i].Path
	}
	if len(r.GetRemoteAddrs()) > 0 {
		problems = append(problems, c.addAddresses("remote_addrs", r.GetRemoteAddrs())...)
		c.n++
	}
	return problems
}

// parsed returns the conditions that have none of the problems of parsing, and turns the problems
// that a stored route may have into warnings.
func (c *conditions) parsed(vars []resource.Condition, problems resource.Problems) []resource.Condition {
	if len(problems) == 0 {
		return vars
	}
	var good []resource.Condition
	for _, v := range vars {
		at := slices.IndexFunc(problems, func(p resource.Problem) bool { return strings.HasPrefix(p.Path, v.Path) })
		whole, tolerated := terminated(v)
		switch {
		case at < 0:
			good = append(good, v)
		case v.Logic == "AND":
			good = append(good, c.parsed(v.All, problems)...)
		case tolerated:
			good, problems[at].Warning = append(good, whole), true
		default:
			c.n++
		}
	}
	if len(vars) == 0 {
		c.n = unknownConditions
	}
	return good
}

// onListeners demands that requests come by one of the listeners.
func (c *conditions) onListeners(ids []string) {
	if len(ids) > 0 {
		c.inState(ListenerKey, oneOf(slices.Sorted(slices.Values(ids))))
		c.n++
	}
}

// addAddresses matches the client's address as text. Envoy's matchers of addresses see only
// connections, and the address may come from a header.
func (c *conditions) addAddresses(path string, addrs []string) resource.Problems {
	regex, problems := addressesPattern(path, addrs)
	if len(problems) == 0 {
		c.header(externalAddress, matching(regex), false)
	}
	return problems
}

// addressesPattern returns a regex of addresses and ranges.
func addressesPattern(path string, addrs []string) (string, resource.Problems) {
	var problems resource.Problems
	patterns := make([]string, 0, len(addrs))
	for i, a := range addrs {
		p, err := plugin.ParseRange(a)
		if err != nil {
			problems = append(problems, resource.Problem{
				Path: fmt.Sprintf("%s[%d]", path, i), Code: resource.CodeInvalid,
				Message: fmt.Sprintf("%q is neither an IP address nor a CIDR range", a), Hint: "an address or a range such as 10.0.0.0/8",
			})
			continue
		}
		patterns = append(patterns, plugin.AddressPattern(p))
	}
	return strings.Join(patterns, "|"), problems
}

// matcher demands that a value is one of strings, or that a regex finds something in it.
type matcher struct {
	values []string
	regex  string
	// entire, if set, is regex without its anchors.
	entire string
	// numeric is set if regex compares numbers.
	numeric bool
	// bare is set if the comparison holds for a query parameter without `=`, whose value in APISIX is true.
	bare bool
}

// whole is a matcher of the complete value.
func (m matcher) whole() *matcherv3.StringMatcher {
	if m.values != nil {
		return oneOf(m.values)
	}
	return matching(cmp.Or(m.entire, containing(m.regex)))
}

// hostOf matches a Host, whatever its port, by a name that may begin with `*`.
func hostOf(name string) *matcherv3.StringMatcher {
	regex := regexp.QuoteMeta(strings.TrimPrefix(name, "*"))
	if strings.HasPrefix(name, "*") {
		regex = ".*" + regex
	}
	return matching("(?i)" + regex + "(?::[0-9]*)?")
}

// containing returns a regex that matches a whole text in which the given one finds
// something.
func containing(regex string) string { return `(?s:.*)(?:` + regex + `)(?s:.*)` }
