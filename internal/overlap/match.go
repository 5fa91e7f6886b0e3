package overlap

import (
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// match is what a route demands of a request beyond its host and path. Where the comparisons below cannot tell, two
// matches meet, and neither covers the other.
type match struct {
	// values has the sorted values that a variable may have. Methods and listeners are variables too.
	values map[string][]string
	// conditions has the conditions as text, and whether each must hold or must not.
	conditions map[string]bool
	// loose are the keys of the conditions that values does not express.
	loose []string
	// addresses is empty for any client.
	addresses []netip.Prefix
	// byPath is set if a condition is about the path, which may then be any part of what the route's uris match.
	byPath bool
	// size estimates the cost of a comparison.
	size int
}

func matchOf(route *musterv1.Route, service *musterv1.Service) match {
	m := match{values: map[string][]string{}, conditions: map[string]bool{}}
	listeners := route.GetListenerIds()
	if len(listeners) == 0 {
		listeners = service.GetListenerIds()
	}
	m.allow("request_method", route.GetMethods())
	m.allow("(listener)", listeners)
	vars, _ := resource.ParseVars(route.GetVars()) // an invalid condition separates nothing
	m.add(vars)
	for _, text := range route.GetRemoteAddrs() {
		if addr, err := netip.ParseAddr(text); err == nil {
			m.addresses = append(m.addresses, netip.PrefixFrom(addr, addr.BitLen()))
		} else if prefix, err := netip.ParsePrefix(text); err == nil {
			m.addresses = append(m.addresses, prefix)
		}
	}
	m.size += 1 + len(m.conditions)
	return m
}

// allow restricts a variable to some values, unless there are none.
func (m *match) allow(name string, values []string) {
	if len(values) == 0 {
		return
	}
	values = slices.Compact(slices.Sorted(slices.Values(values)))
	if before, restricted := m.values[name]; restricted {
		values = common(before, values)
	}
	m.values[name] = values
	m.size += len(values)
}

func (m *match) add(vars []resource.Condition) {
	for _, c := range vars {
		if c.Logic == "AND" {
			m.add(c.All)
			continue
		}
		text, holds := conditionText(c)
		m.conditions[text], m.byPath = holds, m.byPath || aboutPath(c)
		if !holds || c.Value == nil || (c.Op != "==" && c.Op != "~=" && c.Op != "in") {
			m.loose = append(m.loose, text)
			continue
		}
		var values []string
		for _, v := range operands(c) {
			values = append(values, folded(variableOf(c), fmt.Sprint(v.AsInterface())))
		}
		m.allow(variableOf(c), values)
	}
}

func aboutPath(c resource.Condition) bool {
	return c.Var == "uri" || c.Var == "request_uri" || slices.ContainsFunc(c.All, aboutPath)
}

func variableOf(c resource.Condition) string {
	if strings.HasPrefix(c.Var, "http_") {
		return strings.ReplaceAll(strings.ToLower(c.Var), "-", "_")
	}
	return c.Var
}

func operands(c resource.Condition) []*structpb.Value {
	if list := c.Value.GetListValue(); list != nil {
		return list.GetValues()
	}
	return []*structpb.Value{c.Value}
}

// folded is equal for values that one request may both have: a number or an argument has several spellings.
func folded(variable, value string) string {
	switch {
	case variable == "host" || variable == "http_host":
		return strings.ToLower(value)
	case variable == "uri" || strings.HasPrefix(variable, "arg_"):
		if plain, err := url.QueryUnescape(value); err == nil {
			value = strings.ReplaceAll(plain, "+", " ")
		}
	}
	if n, err := strconv.ParseFloat(value, 64); err == nil && len(value) < 16 { // longer ones lose digits
		return fmt.Sprint(n)
	}
	return value
}

// conditionText returns a text that a condition shares with its opposite, and which of the two it is.
func conditionText(c resource.Condition) (text string, holds bool) {
	var terms []string
	for _, term := range c.All {
		terms = append(terms, fmt.Sprint(conditionText(term)))
	}
	for _, v := range operands(c) {
		terms = append(terms, fmt.Sprintf("%#v", v.AsInterface()))
	}
	slices.Sort(terms)
	word, not := strings.CutPrefix(c.Logic, "!")
	return fmt.Sprint("(", word, variableOf(c), " ", strings.Replace(c.Op, "~=", "==", 1), terms, ")"), not == (c.Negated != (c.Op == "~="))
}

// common returns the elements that two sorted lists share.
func common(a, b []string) (both []string) {
	for _, value := range a {
		if _, found := slices.BinarySearch(b, value); found {
			both = append(both, value)
		}
	}
	return both
}

// cost estimates the work of comparing two matches.
func (m *match) cost(other *match) int {
	return m.size + other.size + len(m.addresses)*len(other.addresses)
}

// meets reports whether a request may satisfy both matches.
func (m *match) meets(other *match) bool {
	for name, values := range m.values {
		if others, restricted := other.values[name]; restricted && len(common(values, others)) == 0 {
			return false
		}
	}
	for text, holds := range m.conditions {
		if also, has := other.conditions[text]; has && also != holds {
			return false
		}
	}
	return len(m.addresses) == 0 || len(other.addresses) == 0 ||
		slices.ContainsFunc(m.addresses, func(p netip.Prefix) bool { return slices.ContainsFunc(other.addresses, p.Overlaps) })
}

// covers reports whether all requests that satisfy both a and b satisfy the match.
func (m *match) covers(a, b *match) bool {
	for name, allowed := range m.values {
		values, inA := a.values[name]
		switch others, inB := b.values[name]; {
		case inA && inB:
			values = common(values, others)
		case inB:
			values = others
		case !inA:
			return false
		}
		if len(common(values, allowed)) < len(values) {
			return false
		}
	}
	for _, text := range m.loose {
		implies := func(other *match) bool {
			holds, has := other.conditions[text]
			return has && holds == m.conditions[text]
		}
		if !implies(a) && !implies(b) {
			return false
		}
	}
	return len(m.addresses) == 0 || within(a.addresses, m.addresses) || within(b.addresses, m.addresses)
}

// within reports whether there are inner ranges, and each is part of an outer one.
func within(inner, outer []netip.Prefix) bool {
	return len(inner) > 0 && !slices.ContainsFunc(inner, func(p netip.Prefix) bool {
		return !slices.ContainsFunc(outer, func(q netip.Prefix) bool { return q.Bits() <= p.Bits() && q.Overlaps(p) })
	})
}

// equal reports whether two matches demand the same, in any order.
func (m *match) equal(other *match) bool {
	return maps.EqualFunc(m.values, other.values, slices.Equal) && m.covers(other, other) && other.covers(m, m)
}
