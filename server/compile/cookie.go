package compile

import (
	"regexp"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/musterhq/muster/resource"
)

// addCookie matches a cookie. Envoy's matcher takes the first with a name and APISIX the last, so a second one
// is matched in the header itself. Browsers send two if a cookie was set for two paths or domains.
func (c *conditions) addCookie(name string, m matcher, negated bool, path, valuePath string) *resource.Problem {
	first := &routev3.CookieMatcher{Name: name, StringMatch: m.whole(), InvertMatch: negated}
	if c.proxyless {
		c.cookies = append(c.cookies, first)
		return nil
	}
	// The lines of the header are joined by commas, which values can contain too.
	named := `[ \t]*` + regexp.QuoteMeta(name) + `[ \t]*=`
	one, another := `(?:.*[;,])?`+named+`.*`, `[;,]`+named+`.*`
	twice := matching(one + another)

	once := &conditions{cookies: []*routev3.CookieMatcher{first}}
	once.header("cookie", twice, true)
	unclear := one + `(?:,` + named + `.*|;` + named + `[^;]*,.*|` + another + another + `)`
	choices := []*conditions{once}
	in := upTo(';', alternatives)
	in.boundaries = true
	if value, problem := m.inside(in, valuePath); problem == nil && !c.oneCookie {
		second := &conditions{}
		second.header("cookie", twice, false)
		second.header("cookie", matching(one+`;`+named+`[ \t]*(?:(?:`+value+`)|"(?:`+value+`)")(?:;.*)?`), negated)
		choices = append(choices, second)
	} else {
		unclear = one + another
	}

	ambiguous, unreadable := &conditions{}, &conditions{}
	ambiguous.header("cookie", matching(unclear), false)
	unreadable.header("cookie", matching(`(?s:.*)`), true) // see addUnreadable
	unreadable.header("cookie", &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: name}}, false)
	c.unclear = append(c.unclear, ambiguous, unreadable)
	return c.addChoice(path, choices...)
}

// compileFitting compiles the route. Each comparison of a cookie doubles its alternatives. If they become too many,
// the route responds to repeated cookies with 400 instead.
func (c *routeCompiler) compileFitting() (*conditions, compiledRoute) {
	fresh := *c
	all := c.conditions()
	r := c.compile(all)
	at := slices.IndexFunc(c.problems, hasTooManyAlternatives)
	if at < 0 {
		return all, r
	}
	p := c.problems[at]
	*c = fresh
	c.oneCookie = true
	all = c.conditions()
	r = c.compile(all)
	if !c.failed() {
		c.warn(p.Object, p.Path, "with so many conditions, a request that repeats a compared cookie gets 400; APISIX compares the last one", p.Hint)
	}
	return all, r
}
