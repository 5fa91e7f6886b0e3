package overlap

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/guard"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Route is a route with what it inherits.
type Route struct {
	*musterv1.Route
	// Written is set if the change is about the route, also through an object from which it inherits.
	Written bool

	service        *musterv1.Service
	upstream       *musterv1.Upstream // nil without one
	match          match
	guards, global guard.Set
	// inert is set for a route that passes no request on: it is closed, or only responds to preflights.
	inert bool
	// mocks is set for a route that gives all requests a fixed response, such as the 404 for the other paths of an Ingress's host.
	mocks bool
}

// NewRoute reads a route. get returns its service and plugin config, and global has the guards of the global rules.
func NewRoute(r *musterv1.Resource, get func(resource.Key) *musterv1.Resource, global guard.Set) *Route {
	route := r.GetRoute()
	service := get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}).GetService()
	config := get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()}).GetPluginConfig()
	plugins := service.GetPlugins()
	for _, nearer := range []*musterv1.PluginConfig{config, {Plugins: route.GetPlugins()}} {
		if nearer.GetPlugins()[closed.Plugin] != nil {
			plugins = nearer.GetPlugins()
		}
	}
	preflights := slices.Equal(route.GetMethods(), []string{"OPTIONS"}) &&
		route.GetUpstream() == nil && service.GetUpstream() == nil && route.GetUpstreamId()+service.GetUpstreamId() == ""
	shared := func(id string) *musterv1.Upstream {
		return get(resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: id}).GetUpstream()
	}
	upstream := cmp.Or(route.GetUpstream(), shared(route.GetUpstreamId()), service.GetUpstream(), shared(service.GetUpstreamId()))
	return &Route{
		Route: route, service: service, upstream: upstream, match: matchOf(route, service), guards: guard.Of(r, get).Plugins(), global: global,
		inert: preflights || closed.Is(plugins), mocks: plugins[closed.Plugin] != nil && plugins[closed.Plugin].GetFields()["_meta"] == nil,
	}
}

// lacks returns the guards of another route that requests avoid by reaching this one.
func (r *Route) lacks(other *Route) []string {
	if r.inert {
		return nil
	}
	return other.guards.AvoidedBy(r.guards, r.global)
}

// sharesNodes reports whether two routes have the same upstream, the same service of a registry, or a node in common.
func (r *Route) sharesNodes(other *Route, work *int) bool {
	a, b := r.upstream, other.upstream
	if a == nil || a == b {
		return a != nil
	}
	if a.GetServiceName() != "" {
		return a.GetServiceName() == b.GetServiceName() && a.GetDiscoveryType() == b.GetDiscoveryType()
	}
	*work += len(a.GetNodes()) * len(b.GetNodes())
	return slices.ContainsFunc(a.GetNodes(), func(x *musterv1.Node) bool {
		return slices.ContainsFunc(b.GetNodes(), func(y *musterv1.Node) bool { return x.GetHost() == y.GetHost() && x.GetPort() == y.GetPort() })
	})
}

// called returns what users know the route as, in a message that is also about another.
func (r *Route) called(beside Entry) string {
	return display.RouteBeside(r.Route, r.service, beside.Route.Route)
}

// Entry is a route at one host and path.
type Entry struct {
	*Route
	// Order is the compiler's: the entry with the lower one is tried first.
	Order string
}

// Tie is a finding about an entry.
type Tie struct {
	Entry
	Message, Hint string
	severity      int
}

// Severities of ties.
const (
	harmless = iota
	unguarded
	bypass
)

// The hints tell the problems of ties from others.
const (
	tieHint    = "give the route that should get them a higher priority"
	bypassHint = tieHint + ", or add the guard"
	hostHint   = "add the guard, or give the guarded route that host too; if the requests need no guard there, give this route the higher priority"
)

// IsTie reports whether a problem has the hint of a [Tie].
func IsTie(p resource.Problem) bool { return p.Hint == tieHint || IsBypass(p) }

// Ties returns the problems that are ties, in a new list.
func Ties(problems resource.Problems) resource.Problems {
	return slices.DeleteFunc(slices.Clone(problems), func(p resource.Problem) bool { return !IsTie(p) })
}

// IsBypass reports whether a problem is that of a [Tie] by which the change lets requests avoid a guard. Its object is
// the route that gets them.
func IsBypass(p resource.Problem) bool { return p.Hint == bypassHint || p.Hint == hostHint }

// Tolerated returns a tie's problem as one for which [IsBypass] does not hold.
func Tolerated(p resource.Problem) resource.Problem {
	p.Hint = tieHint
	return p
}

// maxWork bounds the comparisons for one change to some 100 ms, because servers make them for tenants.
const maxWork = 5_000_000

// Finder collects the ties of one change, the most severe one for each route. The zero value is ready for use.
type Finder struct {
	ties map[string]Tie
	// needed is the work for routes that may cause a bypass. The work for the others must not use it up.
	needed, optional int
}

// Ties returns the findings in the order of the routes' ids.
func (f *Finder) Ties() []Tie {
	return slices.SortedFunc(maps.Values(f.ties), func(a, b Tie) int { return strings.Compare(a.GetId(), b.GetId()) })
}

// note keeps a finding unless its route has one that is as severe.
func (f *Finder) note(at Entry, severity int, message func() string) {
	if had, found := f.ties[at.GetId()]; found && had.severity >= severity {
		return
	}
	hint := tieHint
	if severity == bypass {
		hint = bypassHint
	}
	f.keep(Tie{at, message(), hint, severity})
}

func (f *Finder) keep(t Tie) {
	if f.ties == nil {
		f.ties = map[string]Tie{}
	}
	f.ties[t.GetId()] = t
}

// Compare finds the ties of the written routes at one host and path. before and after are all routes there, in order.
func (f *Finder) Compare(before, after []Entry) {
	past := pastOf(before, after)
	for len(after) > 0 {
		n := 1
		for n < len(after) && resource.RoutePriority(after[n].Route.Route) == resource.RoutePriority(after[0].Route.Route) {
			n++
		}
		if n > 1 && slices.ContainsFunc(after[:n], func(e Entry) bool { return e.Written }) {
			f.compareEqual(after[:n], past)
		}
		after = after[n:]
	}
}

// CompareHosts notes if a route for a host lacks a guard of one for a wider host or for none, whose path it shares. As in APISIX it gets the
// requests at any priority, so the finding is no tie for [IsTie]. It is a bypass if the change opens a way to the guarded route's own nodes, unless
// a higher priority says that this is meant. had returns the entries that the host had for the winner's paths before the change,
// and earlier returns the loser as it was then, or nil.
func (f *Finder) CompareHosts(host string, winner, loser Entry, had func() []Entry, earlier func() *Route) {
	at := loser
	if winner.Written {
		at = winner
	}
	known, found := f.ties[at.GetId()]
	if known.severity == bypass || !at.Written || winner.mocks || winner.Route == loser.Route {
		return
	}
	if f.optional += winner.match.cost(&loser.match); f.optional > maxWork || !winner.match.meets(&loser.match) {
		return
	}
	lacks := winner.lacks(loser.Route)
	if len(lacks) == 0 {
		return
	}
	meant := resource.RoutePriority(winner.Route.Route) > resource.RoutePriority(loser.Route.Route)
	exposed := func(was Entry) bool {
		f.optional += was.match.cost(&winner.match)
		return !was.mocks && was.match.covers(&winner.match, &loser.match) && len(common(lacks, was.lacks(loser.Route))) == len(lacks) &&
			(earlier() == nil || was.sharesNodes(loser.Route, &f.optional) || was.sharesNodes(earlier(), &f.optional)) // both may move to other nodes
	}
	message := fmt.Sprintf("%s has the host %s, so it gets requests of %s without %s", winner.called(loser), host, loser.called(winner), strings.Join(lacks, ", "))
	switch {
	case winner.Written && !meant && !winner.match.byPath && winner.sharesNodes(loser.Route, &f.optional) && !slices.ContainsFunc(had(), exposed):
		f.keep(Tie{at, message, hostHint, bypass})
	case found:
	case host == "*":
		f.keep(Tie{at, message, "add the guard, or remove the host * and use priorities", unguarded})
	default:
		f.keep(Tie{at, message, "add the guard, or give the guarded route the host " + host + " too", unguarded})
	}
}

// Guarded reports whether a route has guards that requests could avoid by reaching another.
func (r *Route) Guarded() bool { return len(r.guards) > 0 }

// compareEqual is Compare for entries of one priority.
func (f *Finder) compareEqual(entries []Entry, past past) {
	mixed := slices.ContainsFunc(entries, func(e Entry) bool { return e.inert || !e.guards.Like(entries[0].guards) })
	candidates := candidatesAmong(entries)
	for _, e := range entries {
		if !e.Written {
			continue
		}
		work, severity := &f.optional, harmless
		if mixed && !past.unchanged(e) {
			work, severity = &f.needed, bypass
		}
		for other := range candidates(e) {
			if *work += e.match.cost(&other.match); *work > maxWork {
				f.note(e, severity, func() string {
					return display.TitleOf(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: e.Route.Route}}) +
						" has the same host, path and priority as more routes than can be compared, and may get their requests"
				})
				break
			}
			if other.GetId() != e.GetId() && e.match.meets(&other.match) && f.judge(e, other, past, work) && !mixed {
				break
			}
		}
	}
}

// judge notes the tie of a written entry, and reports whether the finding is at that entry.
func (f *Finder) judge(e, other Entry, past past, work *int) bool {
	winner, loser := e, other
	if other.Order < e.Order {
		winner, loser = other, e
	}
	lacks, severity := winner.lacks(loser.Route), harmless
	*work += 10 * len(loser.guards)
	if len(lacks) > 0 {
		severity = unguarded
		if !past.exposed(winner, loser, lacks, work) {
			severity = bypass
		}
	}
	at, second := loser, winner
	if severity == bypass || !loser.Written {
		at, second = winner, loser
	}
	f.note(at, severity, func() string {
		some, outcome := "some of ", "; APISIX tries the one that was written first"
		if at.match.equal(&second.match) {
			some = ""
		}
		if len(lacks) > 0 {
			outcome = " without " + strings.Join(lacks, ", ")
		}
		return fmt.Sprintf("%s matches %sthe same requests as %s, and %s gets them%s", at.called(second), some, second.called(at), winner.called(loser), outcome)
	})
	return at == e
}

// candidatesAmong returns a function that yields at least the entries that one of them meets. It sorts them by the
// variable with the most values, so that a route for each of many tenants is not compared with all others.
func candidatesAmong(entries []Entry) func(Entry) iter.Seq[Entry] {
	byValue := map[string]map[string][]Entry{}
	for _, e := range entries {
		for name, values := range e.match.values {
			if byValue[name] == nil {
				byValue[name] = map[string][]Entry{}
			}
			for _, value := range values {
				byValue[name][value] = append(byValue[name][value], e)
			}
		}
	}
	var best string
	for _, name := range slices.Sorted(maps.Keys(byValue)) {
		if len(byValue[name]) > len(byValue[best]) {
			best = name
		}
	}
	free := slices.DeleteFunc(slices.Clone(entries), func(e Entry) bool { _, restricted := e.match.values[best]; return restricted })
	return func(e Entry) iter.Seq[Entry] {
		values, restricted := e.match.values[best]
		if !restricted {
			return slices.Values(entries)
		}
		lists := [][]Entry{free}
		for _, value := range values {
			lists = append(lists, byValue[best][value])
		}
		return func(yield func(Entry) bool) {
			for _, list := range lists {
				for _, other := range list {
					if !yield(other) {
						return
					}
				}
			}
		}
	}
}

// past has the entries of a host and path before a change.
type past struct {
	byID map[string][]Entry
	// gone are those whose routes are no longer there.
	gone []Entry
}

func pastOf(before, after []Entry) past {
	p, stays := past{byID: map[string][]Entry{}}, map[string]bool{}
	for _, e := range after {
		stays[e.GetId()] = true
	}
	for _, e := range before {
		if stays[e.GetId()] {
			p.byID[e.GetId()] = append(p.byID[e.GetId()], e)
		} else {
			p.gone = append(p.gone, e)
		}
	}
	return p
}

// forms returns what an entry may have been. A new one may replace another under a new id.
func (p past) forms(e Entry) []Entry {
	if own := p.byID[e.GetId()]; own != nil {
		return own
	}
	return p.gone
}

// unchanged reports whether an entry matches the same requests in the same order as before the change, and has lost no guard.
func (p past) unchanged(e Entry) bool {
	return slices.ContainsFunc(p.byID[e.GetId()], func(was Entry) bool {
		return was.Order == e.Order && was.inert == e.inert && was.match.equal(&e.match) && len(e.lacks(was.Route)) == 0 && was.global.Equal(e.global)
	})
}

// exposed reports whether the requests that two entries share avoided the same guards before the change.
func (p past) exposed(winner, loser Entry, lacks []string, work *int) bool {
	for _, was := range p.forms(winner) {
		if *work += was.match.cost(&winner.match) + was.match.cost(&loser.match); *work > maxWork && was.GetId() != winner.GetId() {
			return false
		}
		if !was.match.covers(&winner.match, &loser.match) || len(common(lacks, was.lacks(loser.Route))) < len(lacks) {
			continue
		}
		protected := slices.ContainsFunc(p.forms(loser), func(first Entry) bool {
			*work += first.match.cost(&winner.match)
			return first.Order < was.Order && first.match.meets(&winner.match) && len(common(lacks, was.lacks(first.Route))) > 0
		})
		if !protected {
			return true
		}
	}
	return false
}
