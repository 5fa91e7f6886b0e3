package compile

import (
	"cmp"
	"fmt"
	"regexp/syntax"
	"strconv"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// addAll adds conditions that must all hold.
func (c *conditions) addAll(vars []resource.Condition) resource.Problems {
	var problems resource.Problems
	for _, v := range vars {
		switch v.Logic {
		case "":
			c.n++
			p := c.add(v)
			if p == nil || p.Warning {
				c.vars = append(c.vars, v)
			}
			if p != nil {
				problems = append(problems, *p)
			}
		case "AND":
			problems = append(problems, c.addAll(v.All)...)
		default:
			c.n += len(v.All)
			problems = append(problems, resource.Problem{
				Path: v.Path + "[0]", Code: resource.CodeUnsupported,
				Message: v.Logic + " is not supported: all of Envoy's route matchers must match",
				Hint:    "use a separate route for each alternative",
			})
		}
	}
	return problems
}

// add adds one comparison. If the problem is a warning, the comparison was added in the way of
// level 1, which stored routes depend on.
func (c *conditions) add(v resource.Condition) *resource.Problem {
	at := 2
	if v.Negated {
		at = 3
	}
	valuePath := fmt.Sprintf("%s[%d]", v.Path, at)
	negated := v.Negated
	var m matcher
	switch v.Op {
	case "==":
		m.values = []string{text(v.Value)}
	case "~=":
		m.values, negated = []string{text(v.Value)}, !negated
	case "in":
		for _, one := range v.Value.GetListValue().GetValues() {
			m.values = append(m.values, text(one))
		}
	case "~~":
		m.regex = v.Value.GetStringValue()
	case "~*":
		m.regex = "(?i)" + v.Value.GetStringValue()
	case "ipmatch":
		return c.addIPMatch(v, valuePath, negated)
	default:
		return unsupported(fmt.Sprintf("%s[%d]", v.Path, at-1), fmt.Sprintf("the operator %s is not supported by Envoy's route matchers", v.Op),
			"supported operators are == ~= ~~ ~* in and, for remote_addr, ipmatch; all but ipmatch can be negated with !")
	}
	var tolerated *resource.Problem
	if re, err := syntax.Parse(m.regex, syntax.Perl); err == nil && needsCharacters(re) && v.Var != "uri" {
		if bytewise, problem := m.inside(headerValue(), valuePath); problem == nil {
			m.regex = "^" + bytewise + "$"
		} else {
			tolerated, problem.Warning = problem, true
		}
	}
	problem := c.compare(v, m, negated, valuePath)
	if re, err := syntax.Parse(m.regex, syntax.Perl); problem != nil && !problem.Warning && err == nil && m.values == nil {
		m.regex = re.Simplify().String() // an anchor may be inside a redundant group
		again := c.compare(v, m, negated, valuePath)
		problem.Warning = again == nil || again.Warning
	}
	return cmp.Or(problem, tolerated)
}

func unsupported(path, message, hint string) *resource.Problem {
	return &resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint}
}

// compare adds a matcher for the variable of a comparison.
func (c *conditions) compare(v resource.Condition, m matcher, negated bool, valuePath string) *resource.Problem {
	switch name, value, _ := strings.Cut(v.Var, "_"); {
	case name == "arg" && value != "":
		return c.addQuery(value, m, negated, valuePath)
	case name == "cookie" && value != "":
		c.cookies = append(c.cookies, &routev3.CookieMatcher{Name: value, StringMatch: m.whole(), InvertMatch: negated})
		return nil
	case v.Var == "uri":
		return c.addPath(m, negated, valuePath)
	case v.Var == "server_port" && negated:
		return unsupported(v.Path, "server_port cannot be negated: Envoy has no such matcher", "list the other ports with in")
	case v.Var == "server_port":
		c.inState(portKey, m.whole())
		return nil
	}
	header, ok := headerOf(v.Var)
	if !ok {
		return unsupported(v.Path+"[0]", fmt.Sprintf("the variable %q cannot be matched by Envoy's routes", v.Var),
			"supported variables are http_<header>, arg_<query parameter>, cookie_<name>, uri, request_uri, host, scheme, server_port and request_method, and remote_addr with ipmatch")
	}
	if header == ":authority" {
		return c.addHost(m, negated, valuePath)
	}
	c.header(header, m.whole(), negated)
	return nil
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

func (c *conditions) addIPMatch(v resource.Condition, valuePath string, negated bool) *resource.Problem {
	if v.Var != "remote_addr" || negated {
		return &resource.Problem{
			Path: v.Path, Code: resource.CodeUnsupported,
			Message: "ipmatch is supported only for remote_addr, and cannot be negated", Hint: "use the blacklist of the plugin ip-restriction",
		}
	}
	values := v.Value.GetListValue().GetValues()
	if values == nil {
		values = []*structpb.Value{v.Value}
	}
	addrs := make([]string, len(values))
	for i, one := range values {
		addrs[i] = one.GetStringValue()
	}
	if problems := c.addAddresses(valuePath, addrs); len(problems) > 0 {
		return &problems[0]
	}
	return nil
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

// headerOf returns the header with the value of one of nginx's variables.
func headerOf(variable string) (string, bool) {
	switch variable {
	case "host", "http_host":
		return ":authority", true
	case "request_method":
		return ":method", true
	case "scheme":
		return "x-forwarded-proto", true
	case "request_uri":
		return ":path", true
	}
	name, found := strings.CutPrefix(variable, "http_")
	if !found || name == "" {
		return "", false
	}
	return strings.ReplaceAll(lower(name), "_", "-"), true
}

// addQuery matches a query parameter. Envoy has no inverted query matcher, so a negated
// condition searches the whole path.
func (c *conditions) addQuery(name string, m matcher, negated bool, valuePath string) *resource.Problem {
	if !negated {
		match := m.whole()
		if forms := written(m.values); m.values != nil && forms != alternatives(m.values) {
			match = matching(forms)
		}
		c.query = append(c.query, &routev3.QueryParameterMatcher{
			Name:                         name,
			QueryParameterMatchSpecifier: &routev3.QueryParameterMatcher_StringMatch{StringMatch: match},
		})
		return nil
	}
	value, problem := m.inside(queryValue(), valuePath)
	if problem == nil {
		c.headers = append(c.headers, &routev3.HeaderMatcher{
			Name: ":path",
			HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{
				StringMatch: matching(`[^?]*\?(?:.*&)?` + written([]string{name}) + `=(?:` + value + `)(?:&.*)?`),
			},
			InvertMatch: true,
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
	// A regular expression with a % may be written for the escaped path, as level 1 matched it.
	if problem != nil || strings.Contains(m.regex, "%") {
		switch escaped, failed := m.inside(escapedPath(), valuePath); {
		case failed != nil:
		case problem != nil:
			value, problem.Warning = escaped, true
		default:
			value += "|" + escaped
		}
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
