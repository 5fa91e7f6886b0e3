package plugin

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/resource"
)

// APISIX runs code at any priority, and muster at five places. This file compares the two orders.

// codeCall is one phase of code.
type codeCall struct {
	Configured
	phase luaapi.Phase
	// row has the phase and priority by which APISIX orders the call.
	row   catalog.Plugin
	place codeconfig.Place
}

// callsOf returns the calls of some plugins in the order in which they run.
func (s *Plugins) callsOf(configs ...Configured) (calls []codeCall) {
	for _, c := range configs {
		if c.Disabled() || !s.IsCode(c.Name) {
			continue
		}
		phases, priority := s.timing(c)
		for _, phase := range phases {
			row := catalog.Plugin{Name: c.Name, Phase: apisixPhase(phase), Priority: priority, Traits: catalog.Guard, Agent: catalog.Always}
			if !c.Redirected || !codeconfig.BeforeUpstream(phase) || row.Compare(catalog.PluginNamed("redirect")) < 0 {
				calls = append(calls, codeCall{c, phase, row, codeconfig.PlaceOf(phase, priority)})
			}
		}
	}
	slices.SortStableFunc(calls, func(a, b codeCall) int { return cmp.Or(a.row.Compare(b.row), cmp.Compare(a.Name, b.Name)) })
	return calls
}

func apisixPhase(phase luaapi.Phase) catalog.Phase {
	switch phase {
	case luaapi.Rewrite:
		return catalog.Rewrite
	case luaapi.Access:
		return catalog.Access
	case luaapi.Log:
		return catalog.Log
	default:
		return catalog.HeaderFilter
	}
}

// position returns where a call runs; zero for the phases of the response.
func (c codeCall) position() Position {
	if !codeconfig.BeforeUpstream(c.phase) {
		return Position{}
	}
	return positionOf(c.place)
}

func positionOf(place codeconfig.Place) Position {
	return map[codeconfig.Place]Position{
		codeconfig.BeforeAuthentication: rewriteAt(75), codeconfig.AfterAuthentication: rewriteAt(145),
		codeconfig.BeforeRestrictions: accessAt(5), codeconfig.AfterRestrictions: accessAt(65), codeconfig.AfterLimits: accessAt(125),
	}[place]
}

func (p Position) precedes(q Position) bool {
	return cmp.Or(cmp.Compare(p.Step, q.Step), cmp.Compare(p.Rank, q.Rank)) < 0
}

// Row returns a plugin's row of the catalog. For code it has the first phase, and the priority that the object gives it.
func (s *Plugins) Row(c Configured) catalog.Plugin {
	if calls := s.callsOf(c); len(calls) > 0 {
		return calls[0].row
	}
	return catalog.PluginNamed(c.Name)
}

// Position is [Configured.Position] that knows the group's code, which stands at its first phase.
func (s *Plugins) Position(c Configured) Position {
	switch calls := s.callsOf(c); {
	case len(calls) > 0:
		return calls[0].position()
	case c.IsSharedLimit():
		return sharedLimitPosition()
	}
	return s.Named(c.Name).Position
}

// RunsEarly reports whether code sees requests before the restrictions of its object do.
func (s *Plugins) RunsEarly(c Configured) bool {
	at := s.Position(c)
	return s.IsCode(c.Name) && at != Position{} && at.precedes(s.Named(guard.IPRestriction).Position)
}

// SeesResponses reports whether code has a phase that changes responses.
func (s *Plugins) SeesResponses(c Configured) bool {
	return slices.ContainsFunc(s.callsOf(c), func(call codeCall) bool { return call.row.Phase == catalog.HeaderFilter })
}

// PrecedesRule reports whether code sees requests before a plugin of a global rule does, or before any phase of that rule's code. It is
// false for ip-restriction: an owner's runs once more before all code. A plugin that hides credentials ends only when they are removed.
func (s *Plugins) PrecedesRule(c, ofRule Configured) bool {
	at := s.Position(c)
	if len(HiddenPlaces(ofRule)) > 0 && slices.ContainsFunc(s.callsOf(c), codeCall.seesCredentials) {
		return true
	}
	if !s.IsCode(c.Name) || ofRule.Name == guard.IPRestriction || at.Step == 0 {
		return false
	}
	if c.Where != resource.WhereGlobalRule { // in each step, global rules come first
		at.Rank = math.MaxInt
	}
	return at.precedes(s.Position(ofRule)) || slices.ContainsFunc(s.callsOf(ofRule), func(call codeCall) bool {
		return at.precedes(call.position()) || (at == call.position() && s.Row(c).Compare(call.row) <= 0)
	})
}

// seesCredentials reports whether a call is made before the filter that removes the credentials which global rules hide. That filter
// follows the route's authentication.
func (c codeCall) seesCredentials() bool {
	return c.place == codeconfig.BeforeAuthentication || (c.place == codeconfig.AfterAuthentication && c.Where == resource.WhereGlobalRule)
}

// PrecedesLimit reports whether code runs before a local limit, although APISIX applies the limit first.
func (s *Plugins) PrecedesLimit(c Configured, limit string) bool {
	return slices.ContainsFunc(s.callsOf(c), func(call codeCall) bool {
		return call.phase == luaapi.Access && catalog.PluginNamed(limit).Compare(call.row) < 0
	})
}

// LocalLimitHint says what to do if [Plugins.PrecedesLimit].
const LocalLimitHint = "give the limit policy: group, or the code a _meta.priority above 1003"

// compareOrders refuses a call that would precede a guard or limit which APISIX runs first, and warns of other inversions.
func (o *Output) compareOrders(call codeCall, other Configured) (problems resource.Problems) {
	row, at := catalog.PluginNamed(other.Name), o.set.Position(other)
	first, firstInAPISIX := call.position().precedes(at), call.row.Compare(row) < 0
	switch {
	case other.Disabled() || o.set.IsCode(other.Name) || call.row.Compare(row) == 0:
		return nil
	case call.row.Phase == catalog.HeaderFilter && other.Name == "response-rewrite":
		first = !o.global() // responses pass the filters backwards
	case !codeconfig.BeforeUpstream(call.phase) && other.Name == "fault-injection" && other.Config.GetFields()["abort"] != nil:
		o.Warnings = append(o.Warnings, resource.Problem{
			Object: call.Origin, Path: "plugins." + call.Name, Code: resource.CodeUnsupported, Warning: true,
			Message: fmt.Sprintf("its %s phase does not run for the responses of fault-injection; in APISIX it does", call.phase),
		})
		return nil
	case call.position() == Position{} || at == Position{} || !o.showsOrder(other, row):
		return nil
	}
	p := resource.Problem{Object: call.Origin, Path: "plugins." + call.Name, Code: resource.CodeUnsupported, Warning: true}
	switch {
	case first == firstInAPISIX:
		return nil
	case !first:
		p.Message = fmt.Sprintf("its %s phase runs after %s; in APISIX it runs before", call.phase, other.Name)
	case row.Is(catalog.Guard | catalog.Limits):
		p.Code, p.Message, p.Warning = resource.CodeConflict, fmt.Sprintf("its %s phase would run before %s; in APISIX it runs after", call.phase, other.Name), false
		p.Hint = LocalLimitHint
		if !row.Is(catalog.Limits) {
			p.Hint = fmt.Sprintf("give the code a _meta.priority above %d to run it first in both", row.Priority)
		}
		return resource.Problems{p}
	default:
		p.Message = fmt.Sprintf("its %s phase runs before %s; in APISIX it runs after", call.phase, other.Name)
	}
	o.Warnings = append(o.Warnings, p)
	return nil
}

// showsOrder reports whether it matters to code that a plugin runs before or after it.
func (o *Output) showsOrder(c Configured, row catalog.Plugin) bool {
	if c.Name == "redirect" { // a route's has filters of its own: see Configured.Redirected
		return o.global()
	}
	return row.Is(catalog.Guard|catalog.MayGuard|catalog.Responds) || len(o.set.Sets(c)) > 0
}
