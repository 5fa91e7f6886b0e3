package compile

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func compareNumbers(x float64, op string, bound float64) bool {
	return (x < bound && op[0] == '<') || (x > bound && op[0] == '>') || (x == bound && strings.HasSuffix(op, "="))
}

func TestNumberPattern_AgreesWithArithmetic(t *testing.T) {
	number := rapid.StringMatching(`[-+]?([0159]{1,3}(\.[0159]{0,3})?|\.[0159]{1,3})`)
	rapid.Check(t, func(t *rapid.T) {
		op := rapid.SampledFrom([]string{"==", "<", "<=", ">", ">="}).Draw(t, "op")
		written := number.Draw(t, "bound")
		bound, _ := strconv.ParseFloat(written, 64)
		re := regexp.MustCompile(numberPattern(op, bound))
		for _, text := range append(rapid.SliceOfN(number, 30, 30).Draw(t, "values"), written, written+"0", written+"1", "", ".", "-", "1x", "1.2.3") {
			x, err := strconv.ParseFloat(text, 64)
			if want := err == nil && compareNumbers(x, op, bound); re.MatchString(text) != want {
				t.Fatalf("%q %s %v is not %v by %s", text, op, bound, want, re)
			}
		}
	})
}

// sentValues is a request as nginx sees it, and as it is sent.
type sentValues struct {
	variables map[string]string
	headers   map[string]string
	cookies   map[string]string
}

// holds is a model of lua-resty-expr.
func (r sentValues) holds(e []any) bool {
	if word, negated := strings.CutPrefix(e[0].(string), "!"); word == "AND" || word == "OR" {
		decides := word == "OR"
		return slices.ContainsFunc(e[1:], func(term any) bool { return r.holds(term.([]any)) == decides }) == decides != negated
	}
	value, present := r.variables[e[0].(string)]
	op, with := e[len(e)-2].(string), e[len(e)-1]
	result := false
	switch with := with.(type) {
	case float64:
		x, err := strconv.ParseFloat(value, 64)
		result = err == nil && compareNumbers(x, strings.Replace(op, "~", "=", 1), with)
	case []any:
		result = present && slices.Contains(with, any(value))
	case string:
		result = present && ((op == "~~" && regexp.MustCompile(with).MatchString(value)) || (op != "~~" && value == with))
	}
	return result != (op == "~=") != (len(e) == 4)
}

// matches is a model of Envoy's route matchers.
func (r sentValues) matches(m *routev3.RouteMatch) bool {
	is := func(s *matcherv3.StringMatcher, value string) bool {
		if regex := s.GetSafeRegex(); regex != nil {
			return regexp.MustCompile(`^(?:` + regex.GetRegex() + `)$`).MatchString(value)
		}
		return s.GetExact() == value
	}
	all := true
	for _, h := range m.GetHeaders() {
		value, present := r.headers[h.GetName()]
		if h.GetStringMatch() == nil {
			all = all && present == h.GetPresentMatch()
		} else {
			all = all && (present || h.GetTreatMissingHeaderAsEmpty()) && is(h.GetStringMatch(), value) != h.GetInvertMatch()
		}
	}
	for _, q := range m.GetQueryParameters() {
		_, rest, present := strings.Cut(strings.Replace(r.headers[":path"], "?", "&", 1), "&"+q.GetName()+"=")
		value, _, _ := strings.Cut(rest, "&")
		all = all && present && is(q.GetStringMatch(), value)
	}
	for _, c := range m.GetCookies() {
		value, present := r.cookies[c.GetName()]
		all = all && (present && is(c.GetStringMatch(), value)) != c.GetInvertMatch()
	}
	return all
}

func drawExpression(t *rapid.T, depth int) []any {
	if depth > 0 && rapid.Bool().Draw(t, "nested") {
		return []any{rapid.SampledFrom([]string{"AND", "OR", "!AND", "!OR"}).Draw(t, "word"), drawExpression(t, depth-1), drawExpression(t, depth-1)}
	}
	e := []any{rapid.SampledFrom([]string{"http_a_b", "http_c", "arg_q", "cookie_k"}).Draw(t, "variable")}
	if rapid.Bool().Draw(t, "negated") {
		e = append(e, "!")
	}
	return append(e, rapid.SampledFrom([][]any{
		{"==", "a"}, {"~=", "a"}, {"==", ""}, {"~=", ""}, {"==", 2.0}, {"~=", 2.0}, {">", 2.0}, {"<=", 9.5}, {"~~", "^a"}, {"~~", ".*"}, {"in", []any{"ab", "10"}},
	}).Draw(t, "comparison")...)
}

func drawValues(t *rapid.T) sentValues {
	r := sentValues{map[string]string{}, map[string]string{":path": "/p?qq=a"}, map[string]string{}}
	values := rapid.SampledFrom([]string{"", "a", "ab", "2", "02.0", "10", "-3"})
	for _, variable := range []string{"http_a_b", "http_c", "arg_q", "cookie_k"} {
		if rapid.IntRange(0, 3).Draw(t, "absent") == 0 {
			continue
		}
		value, decoy := values.Draw(t, variable), values.Draw(t, "decoy")
		r.variables[variable] = value
		switch variable {
		case "http_a_b":
			r.headers["a_b"] = decoy
			r.headers[rapid.SampledFrom([]string{"a-b", "a_b"}).Draw(t, "spelling")] = value
		case "http_c":
			r.headers["c"] = value
		case "arg_q":
			r.headers[":path"] += "&q=" + value + "&q=" + decoy
		default:
			r.cookies["k"] = value
		}
	}
	return r
}

// routesOf returns the routes of an expression, and those for requests that it cannot judge.
func routesOf(t rapid.TB, expression []any) (routes, unclear []*routev3.Route) {
	vars, err := structpb.NewList([]any{expression})
	if err != nil {
		t.Fatal(err)
	}
	all, problems := conditionsOf(&musterv1.Route{Vars: vars})
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, one := range all.each() {
		route := &routev3.Route{Match: &routev3.RouteMatch{}}
		one.apply(route.Match)
		routes = append(routes, route)
	}
	c := &routeCompiler{meter: &meter{}}
	c.noteUnclear(all)
	return c.spelled(routes), c.spelled(c.unclearRoutes(pattern{literal: "/"}))
}

func (r sentValues) matchesAny(routes []*routev3.Route) bool {
	return slices.ContainsFunc(routes, func(route *routev3.Route) bool { return r.matches(route.GetMatch()) })
}

func TestConditions_AgreeWithAModelOfAPISIX(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		expression := drawExpression(t, 2)
		routes, unclear := routesOf(t, expression)
		for range 5 {
			r := drawValues(t)
			if got := r.matchesAny(routes); got != r.holds(expression) || r.matchesAny(unclear) {
				t.Fatalf("%v is %v for %v (refused: %v)", expression, got, r, r.matchesAny(unclear))
			}
		}
	})
}

func TestConditions_RegexSeesTheDecodedQueryValue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		regex := rapid.SampledFrom([]string{`^a/b`, `^[^/]+$`, `a b`, `^a\+`, `^[\w ]+$`, `^a.b$`, `a&b`, `é$`}).Draw(t, "regex")
		value := rapid.StringMatching(`[ab/ +&é_]{0,3}`).Filter(func(s string) bool { return regex != `^a.b$` || len(s) == len([]rune(s)) }).Draw(t, "value")
		sent := url.QueryEscape(value)
		if rapid.Bool().Draw(t, "another client") {
			sent = strings.NewReplacer("%2F", "/", "+", "%20", "_", "%5f").Replace(sent)
		}
		routes, _ := routesOf(t, []any{"arg_q", "~~", regex})
		if got := (sentValues{headers: map[string]string{":path": "/?q=" + sent}}).matchesAny(routes); got != regexp.MustCompile(regex).MatchString(value) {
			t.Fatalf("%s on %q, sent as %s, is %v", regex, value, sent, got)
		}
	})
}

func TestConditions_RefuseWhatOnlyAPISIXDecodes(t *testing.T) {
	_, unclear := routesOf(t, []any{"AND", []any{"arg_role", "==", "admin"}, []any{"arg_n", ">", 100.0}})
	for query, want := range map[string]bool{
		"role=%61dmin": true, "x=1&r%6Fle=admin": true, "%72%6f%6c%65=a&role=b": true, "n=1e3": true, "n=0x100": true, "n=200+": true, "n=%20200": true, "n=200%2E5": true,
		"role=admin&n=200": false, "role=a%20b%2F": false, "other=%61&n=x": false, "utm%5Fsource=a&role=b": false, "n=-1.5": false,
	} {
		if r := (sentValues{headers: map[string]string{":path": "/?" + query}}); r.matchesAny(unclear) != want {
			t.Errorf("%s: refused is not %v", query, want)
		}
	}
}
