package compile

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// operandPath is the path of a comparison's value; offset -1 gives that of its operator.
func operandPath(v resource.Condition, offset int) string {
	if v.Negated {
		offset++
	}
	return fmt.Sprintf("%s[%d]", v.Path, 2+offset)
}

// comparisonOf translates the operator and value of a comparison.
func comparisonOf(v resource.Condition) (m matcher, negated bool, problem *resource.Problem) {
	negated = v.Negated != (v.Op == "~=")
	switch v.Op {
	case "==", "~=":
		// APISIX compares numerically with a number: 02 equals 2.
		if n, is := v.Value.GetKind().(*structpb.Value_NumberValue); is && catalog.VariableNamed(v.Var).IsFamily() {
			m.regex = numberPattern("==", n.NumberValue)
		}
		if m.numeric = m.regex != ""; !m.numeric {
			m.values = []string{text(v.Value)}
		}
	case ">", ">=", "<", "<=":
		bound, _ := strconv.ParseFloat(text(v.Value), 64) // ParseVars has checked it
		if m.regex, m.numeric = numberPattern(v.Op, bound), true; m.regex == "" {
			problem = unsupported(operandPath(v, 0), fmt.Sprintf("numbers with more than %d digits cannot be compared", maxDigits), "")
		}
	case "in":
		for _, one := range v.Value.GetListValue().GetValues() {
			m.values = append(m.values, text(one))
		}
	case "~~":
		m.regex = v.Value.GetStringValue()
	case "~*":
		m.regex = "(?i)" + v.Value.GetStringValue()
	case "ipmatch":
		values := v.Value.GetListValue().GetValues()
		if values == nil {
			values = []*structpb.Value{v.Value}
		}
		addrs := make([]string, len(values))
		for i, one := range values {
			addrs[i] = one.GetStringValue()
		}
		regex, problems := addressesPattern(operandPath(v, 0), addrs)
		if m.regex, m.entire = "^(?:"+regex+")$", regex; len(problems) > 0 {
			problem = &problems[0]
		}
	default:
		problem = unsupported(operandPath(v, -1), "the operator "+v.Op+" is not supported: it needs a list, which only variables of the request body are",
			"use ~~ to search a value")
	}
	m.bare = v.Value.GetBoolValue() || isSearch(v) && m.matches("true")
	return m, negated, problem
}

// isSearch reports whether a comparison has a regular expression.
func isSearch(v resource.Condition) bool { return v.Op == "~~" || v.Op == "~*" }

// hasEndAnchor reports whether a comparison has a regular expression with a dollar sign.
func hasEndAnchor(v resource.Condition) bool {
	return isSearch(v) && strings.Contains(v.Value.GetStringValue(), "$")
}

// add adds one comparison, or with not its opposite. If the problem is a warning, it was added in
// the way of release 0.1, which stored routes depend on.
func (c *conditions) add(v resource.Condition, not bool) *resource.Problem {
	valuePath := operandPath(v, 0)
	m, negated, problem := comparisonOf(v)
	if problem != nil {
		return problem
	}
	negated = negated != not
	var tolerated *resource.Problem
	if re, err := syntax.Parse(m.regex, syntax.Perl); err == nil && needsCharacters(re) && v.Var != "uri" {
		if bytewise, problem := m.inside(headerValue(), valuePath); problem == nil {
			m.regex = "^" + bytewise + "$"
		} else {
			tolerated, problem.Warning = problem, true
		}
	}
	if v.Var == "http_host" && slices.ContainsFunc(m.values, hasPort) {
		tolerated = unsupported(valuePath, "never equals http_host, which is compared without its port", "remove the port, and compare server_port if it matters")
		tolerated.Warning = true
	}
	problem = c.compare(v, m, negated, valuePath)
	if re, err := syntax.Parse(m.regex, syntax.Perl); problem != nil && !problem.Warning && err == nil && m.values == nil {
		m.regex = plugin.RegexText(re.Simplify()) // an anchor may be inside a redundant group
		again := c.compare(v, m, negated, valuePath)
		problem.Warning = again == nil || again.Warning
	}
	if problem == nil || problem.Warning {
		c.addUnclear(v, m)
		c.addUnreadable(v, m)
	}
	return cmp.Or(problem, tolerated)
}

func hasPort(host string) bool {
	return strings.LastIndexByte(host, ':') > strings.LastIndexByte(host, ']')
}

func unsupported(path, message, hint string) *resource.Problem {
	return &resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint}
}

// compare adds a matcher for the variable of a comparison.
func (c *conditions) compare(v resource.Condition, m matcher, negated bool, valuePath string) *resource.Problem {
	variable := catalog.VariableNamed(v.Var)
	if !variable.UsableIn(catalog.InConditions) || catalog.IsExact(v.Var) {
		return unsupported(v.Path+"[0]", fmt.Sprintf("the variable %q cannot be matched by Envoy's routes", v.Var),
			"supported variables are "+catalog.VariablesIn(catalog.InConditions))
	}
	switch variable.Name {
	case "arg_":
		return c.addQuery(variable.Param, m, negated, valuePath)
	case "args", "query_string":
		value, problem := m.inside(headerValue(), valuePath)
		if problem == nil {
			c.header(":path", matching(`[^?]*\?(?:`+value+`)`), negated)
		}
		return problem
	case "cookie_":
		return c.addCookie(variable.Param, m, negated, v.Path, valuePath)
	case "host", "http_host":
		return c.addHost(m, negated, valuePath)
	case "http_":
		switch {
		case variable.IsForwardedFor() && !c.proxyless:
			return c.addForwardedFor(m, negated, valuePath)
		case variable.Header() == transferEncoding:
			return c.addHeader(wire.ChunkedHeader, m, negated, v.Path)
		}
		return c.addHeader(variable.Header(), m, negated, v.Path)
	case "remote_addr":
		c.header(externalAddress, m.whole(), negated)
	case "server_port":
		if negated {
			return unsupported(v.Path, "server_port cannot be negated: Envoy has no such matcher", "list the other ports with in")
		}
		c.inState(portKey, m.whole())
	case "uri":
		return c.addPath(m, negated, valuePath)
	default:
		c.header(variable.Header(), m.whole(), negated)
	}
	return nil
}

// addHeader matches a header in any spelling. A missing one differs from the empty string, too.
func (c *conditions) addHeader(name string, m matcher, negated bool, path string) *resource.Problem {
	name = inAnySpelling(name)
	if !negated || !m.matches("") {
		c.header(name, m.whole(), negated)
		return nil
	}
	present := &conditions{}
	present.header(name, m.whole(), true)
	return c.addChoice(path, present, &conditions{headers: []*routev3.HeaderMatcher{absent(name)}})
}

// addForwardedFor matches X-Forwarded-For without the entry that the data plane has appended. A header without
// a comma did not arrive.
func (c *conditions) addForwardedFor(m matcher, negated bool, valuePath string) *resource.Problem {
	in := headerValue()
	in.boundaries = true
	value, problem := m.inside(in, valuePath)
	if problem != nil {
		c.header(forwardedFor, m.whole(), negated)
		problem.Warning = true
		return problem
	}
	c.header(forwardedFor, matching(`(?:`+value+`),[^,]*`), negated)
	return nil
}

// addUnclear notes the requests for which APISIX could judge a comparison differently, because it
// decodes what Envoy's matchers cannot. The route responds to them with 400: they could otherwise
// bypass its plugins. Ordinary clients send none.
func (c *conditions) addUnclear(v resource.Condition, m matcher) {
	variable := catalog.VariableNamed(v.Var)
	one := &conditions{}
	endsBeforeBreak := hasEndAnchor(v)
	switch {
	case variable.Name == "uri" && endsBeforeBreak:
		one.header(":path", matching(`[^?]*%0[Aa](?:\?.*)?`), false)
	case variable.Name == "arg_":
		values := `[^&]*%(?:3[0-9]|[46][1-9A-Fa-f]|[57][0-9Aa])[^&]*` // an escaped letter or digit
		if endsBeforeBreak {
			values += `|[^&]*%0[Aa]`
		}
		if m.numeric {
			// Both are constant, and have anchors at their ends only.
			other, _ := queryValue().within(otherNumber)
			padded, _ := queryValue().within(`(?i)^[0-9a-fx.+-]*(?:[0-9.]\+|\+[+-]|%2[0bde]|%0[9a-d])(?:[0-9a-fx.+-]|%[02].)*$`)
			values += "|" + other + "|" + padded
		}
		name := variable.Param
		one.header(":path", matching(`[^?]*\?(?:.*&)?(?:`+written([]string{name})+`=(?:`+values+`)|`+disguised(name)+`=[^&]*)(?:&.*)?`), false)
	case m.numeric && variable.IsFamily():
		one.compare(v, matcher{regex: otherNumber}, false, "") // any regex can be matched in a header or cookie
	default:
		return
	}
	c.unclear = append(c.unclear, one.each()...)
}

// addUnreadable adds to the unclear requests those in which a regular expression would have to read
// text that is not UTF-8. Envoy 1.37 finds nothing in such text; other data planes match bytes.
func (c *conditions) addUnreadable(v resource.Condition, m matcher) {
	const anything = `(?s:.*)`
	one := &conditions{}
	switch variable := catalog.VariableNamed(v.Var); {
	case variable.Name == "arg_" || variable.Name == "uri" || variable.Name == "args" || variable.Name == "query_string" || variable.Name == "request_uri":
		one.header(":path", matching(anything), true)
	case m.regex == "" || m.numeric:
		return
	case variable.Name == "cookie_":
		one.header("cookie", matching(anything), true)
		one.cookies = []*routev3.CookieMatcher{{Name: variable.Param, StringMatch: matching(anything), InvertMatch: true}}
	case variable.Name == "http_":
		one.header(inAnySpelling(variable.Header()), matching(anything), true)
	default:
		return
	}
	c.unclear = append(c.unclear, one)
}

// inAnySpelling returns the name by which conditions match all spellings of a header.
func inAnySpelling(header string) string {
	if len(catalog.Spellings(header)) > 1 {
		return anySpelling + header
	}
	return header
}

// inState adds a matcher of what the listener noted about the connection.
func (c *conditions) inState(key string, m *matcherv3.StringMatcher) {
	c.state = append(c.state, &matcherv3.FilterStateMatcher{Key: key, Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: m}})
}

// header adds a matcher. A header that is missing is unequal to everything.
func (c *conditions) header(name string, m *matcherv3.StringMatcher, negated bool) {
	c.headers = append(c.headers, &routev3.HeaderMatcher{
		Name:                      name,
		HeaderMatchSpecifier:      &routev3.HeaderMatcher_StringMatch{StringMatch: m},
		InvertMatch:               negated,
		TreatMissingHeaderAsEmpty: negated,
	})
}

// text is a scalar as a request carries it.
func text(v *structpb.Value) string {
	switch k := v.GetKind().(type) {
	case *structpb.Value_StringValue:
		return k.StringValue
	case *structpb.Value_NumberValue:
		return strconv.FormatFloat(k.NumberValue, 'f', -1, 64)
	case *structpb.Value_BoolValue:
		return strconv.FormatBool(k.BoolValue)
	}
	return ""
}

// addQuery matches a query parameter. Envoy has no inverted query matcher, so a negated
// condition searches the whole path.
func (c *conditions) addQuery(name string, m matcher, negated bool, valuePath string) *resource.Problem {
	in := decodedQueryValue()
	if m.numeric || strings.Contains(m.regex, "%") { // with a % it may be written for the raw text, as release 0.2 matched it
		in = queryValue()
	}
	value, problem := m.inside(in, valuePath)
	if _, raw := m.inside(queryValue(), valuePath); negated && raw != nil {
		return raw
	}
	// Envoy compares a parameter's name with its raw text, and clients may escape brackets. It takes a
	// parameter without `=` for an empty one.
	if !negated && (problem != nil || url.QueryEscape(name) == name && m.bare == m.matches("")) {
		match := m.whole()
		if problem == nil && (m.values == nil || value != alternatives(m.values)) {
			match = matching(value)
		}
		c.query = append(c.query, &routev3.QueryParameterMatcher{
			Name:                         name,
			QueryParameterMatchSpecifier: &routev3.QueryParameterMatcher_StringMatch{StringMatch: match},
		})
		return nil
	}
	if problem == nil {
		if value = `=(?:` + value + `)`; m.bare {
			value = `(?:` + value + `)?`
		}
		c.headers = append(c.headers, &routev3.HeaderMatcher{
			Name: ":path",
			HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{
				StringMatch: matching(`[^?]*\?` + beforeFirst(name) + written([]string{name}) + value + `(?:&.*)?`),
			},
			InvertMatch: negated,
		})
	}
	return problem
}

// addHost matches the Host, which has no case, without its port.
func (c *conditions) addHost(m matcher, negated bool, valuePath string) *resource.Problem {
	value, problem := m.inside(hostBeforePath(), valuePath)
	if problem == nil {
		c.header(wire.RouteKeyHeader, matching(`(?i)(?:`+value+`)/.*`), negated)
	} else if regex, err := hostAnywhere(m.regex); err == nil {
		c.header(wire.RouteKeyHeader, matching(regex), negated)
		problem.Warning = true
	}
	return problem
}

// addPath matches the path without the query, which Envoy keeps in one header.
func (c *conditions) addPath(m matcher, negated bool, valuePath string) *resource.Problem {
	value, problem := m.inside(pathBeforeQuery(), valuePath)
	// A regular expression with a % may be written for the escaped path, as release 0.1 matched it.
	if problem != nil || strings.Contains(m.regex, "%") {
		switch escaped, failed := m.inside(escapedPath(), valuePath); {
		case failed != nil:
		case problem != nil:
			value, problem.Warning = escaped, true
		default:
			value += "|" + escaped
		}
	}
	// Envoy merges a path of nothing but slashes into two.
	if re, err := regexp.Compile(`^(?:` + value + `)$`); err == nil && re.MatchString("/") && !re.MatchString("//") {
		value += "|//"
	}
	if problem == nil || problem.Warning {
		c.header(":path", matching(`(?:`+value+`)(?:\?.*)?`), negated)
	}
	return problem
}

// inside is a regex of the complete value where it stands in a longer text.
func (m matcher) inside(in component, valuePath string) (string, *resource.Problem) {
	if m.values != nil {
		return in.values(m.values), nil
	}
	value, err := in.within(m.regex)
	if err != nil {
		return "", &resource.Problem{
			Path: valuePath, Code: resource.CodeUnsupported,
			Message: "the regular expression is not supported here: " + err.Error(),
			Hint:    "use a simpler one, or == or in",
		}
	}
	return value, nil
}
