package compile

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/resource"
)

// maxChoices bounds the alternatives of one expression. All matchers of an Envoy route must hold,
// so each alternative becomes a route.
const maxChoices = 64

// addAll adds conditions that must all hold. A comparison with a problem counts as true, so the
// result matches at least the requests that the conditions do.
func (c *conditions) addAll(vars []resource.Condition) resource.Problems {
	return c.addOne(resource.Condition{Logic: "AND", All: vars}, false)
}

// addOne adds a condition, or with not its opposite.
func (c *conditions) addOne(v resource.Condition, not bool) resource.Problems {
	var problems resource.Problems
	word, negated := strings.CutPrefix(v.Logic, "!")
	not = not != negated
	switch {
	case word == "":
		c.n++
		p := c.add(v, not)
		if p == nil || p.Warning {
			v.Negated = v.Negated != not
			c.vars = append(c.vars, v)
		}
		if p != nil {
			problems = append(problems, *p)
		}
		return problems
	case (word == "AND") != not:
		for _, term := range v.All {
			problems = append(problems, c.addOne(term, not)...)
		}
		return problems
	}
	var choices []*conditions
	for _, term := range v.All {
		one := &conditions{proxyless: c.proxyless, oneCookie: c.oneCookie}
		problems = append(problems, one.addOne(term, not)...)
		c.unclear = append(c.unclear, one.unclear...)
		if len(choices) <= maxChoices {
			choices = append(choices, one.each()...)
		}
	}
	c.n += len(v.All)
	if p := c.addChoice(v.Path, choices...); p != nil {
		problems = append(problems, *p)
	}
	return problems
}

// addChoice demands that one of the choices holds.
func (c *conditions) addChoice(path string, choices ...*conditions) *resource.Problem {
	before := c.choices
	if before == nil {
		before = []*conditions{{}}
	}
	if len(before)*len(choices) > maxChoices {
		return unsupported(path, fmt.Sprintf("the conditions have more than %d alternatives, and each needs a route in Envoy", maxChoices),
			"use in or a regular expression for the values of one variable")
	}
	c.choices = nil
	for _, a := range before {
		for _, b := range choices {
			c.choices = append(c.choices, a.and(b))
		}
	}
	return nil
}

// hasTooManyAlternatives reports whether a problem is that of maxChoices or maxVariants.
func hasTooManyAlternatives(p resource.Problem) bool {
	return strings.Contains(p.Message, " alternatives")
}

// each returns the alternatives, of which one must hold. They have no choices of their own.
func (c *conditions) each() []*conditions {
	if c.choices == nil {
		return []*conditions{c}
	}
	all := make([]*conditions, len(c.choices))
	for i, choice := range c.choices {
		all[i] = c.and(choice)
	}
	return all
}

// and joins the matchers of two conditions.
func (c *conditions) and(more *conditions) *conditions {
	return &conditions{
		headers: slices.Concat(c.headers, more.headers), query: slices.Concat(c.query, more.query),
		cookies: slices.Concat(c.cookies, more.cookies), state: slices.Concat(c.state, more.state),
		vars: slices.Concat(c.vars, more.vars),
	}
}

// when adds the conditions of a plugin, which are at a path of an object.
func (c *routeCompiler) when(to *conditions, vars []resource.Condition, object resource.Key, path string) {
	to.oneCookie = c.oneCookie
	for _, p := range to.addAll(vars) {
		p.Object, p.Path = object, path+p.Path
		c.problems = append(c.problems, p)
	}
	c.noteUnclear(to)
}

// noteUnclear keeps the requests that conditions cannot judge, each once.
func (c *routeCompiler) noteUnclear(of *conditions) {
	for _, one := range of.unclear {
		if c.unclear == nil {
			c.unclear = map[string]*conditions{}
		}
		m := &routev3.RouteMatch{}
		one.apply(m)
		c.unclear[string(marshal(m))] = one
	}
}

// unclearConditions lists them in a fixed order.
func (c *routeCompiler) unclearConditions() []*conditions {
	var all []*conditions
	for _, key := range slices.Sorted(maps.Keys(c.unclear)) {
		all = append(all, c.unclear[key])
	}
	return all
}

// unclearRoutes respond to those requests with 400.
func (c *routeCompiler) unclearRoutes(p pattern) []*routev3.Route {
	var routes []*routev3.Route
	for _, one := range c.unclearConditions() {
		r := &routev3.Route{Match: p.match(), Action: badRequest()}
		one.apply(r.Match)
		c.expect(r)
		routes = append(routes, r)
	}
	return routes
}
