package impact

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

const (
	noEffect   = musterv1.ChangeEvidence_CHANGE_EVIDENCE_NO_EFFECT
	measured   = musterv1.ChangeEvidence_CHANGE_EVIDENCE_MEASURED
	unmeasured = musterv1.ChangeEvidence_CHANGE_EVIDENCE_UNMEASURED
)

// Evidence tells what would show that a difference fails.
type Evidence struct {
	// Changes has an entry for each changed object. The unmeasured ones come first, and those without effect last.
	Changes []*musterv1.StagedChange
	// Narrowed are the routes that may no longer match some of their requests, and Heirs the routes that would get
	// those without having changed. Both are sorted, and have names as in [Traffic].
	Narrowed, Heirs []string
	// Callers are the changed plugins whose failures show in the status of dependencies, sorted. BatchTime is the
	// longest time that one of them takes to call its service after a request.
	Callers   []string
	BatchTime time.Duration
}

// Unmeasured returns the changes that nothing measures.
func (e Evidence) Unmeasured() []*musterv1.StagedChange {
	n, _ := slices.BinarySearchFunc(e.Changes, measured, func(c *musterv1.StagedChange, class musterv1.ChangeEvidence) int {
		return cmp.Compare(class, c.GetEvidence())
	})
	return e.Changes[:n]
}

// Evidence classifies each change. The traffic leaves out stream routes, which nothing counts, and the changes that
// have no effect. before is the compilation of Before; if it is nil, every change may have an effect.
func (d Difference) Evidence(before *compile.Compiled) (Traffic, Evidence) {
	var e Evidence
	var idle []state.Change
	d.Changes, idle = d.splitByEffect(before)
	http := d
	http.Changes = slices.DeleteFunc(slices.Clone(d.Changes), onlyForStreams)
	traffic := http.traffic(func(c state.Change) bool { return c.Key.Kind == musterv1.Kind_KIND_ROUTE })
	e.Narrowed, e.Heirs = d.narrowed()

	k := &classifier{
		Difference: d, traffic: traffic, evidence: &e, global: globalPlugins(d.After), streamPorts: streamPorts(d.Before),
		opened: map[resource.Key]string{}, deleted: map[string]*state.Entry{},
	}
	for _, c := range d.Changes {
		if c.Key.Kind == musterv1.Kind_KIND_ROUTE && c.After == nil {
			k.deleted[d.nameAfter(c)] = c.Before
		}
	}
	for _, p := range slices.Concat(d.LostGuards(), d.Bypasses()) {
		k.opened[p.Object] = p.Message
	}
	for _, c := range d.Changes {
		class, detail := k.classify(c)
		e.Changes = append(e.Changes, &musterv1.StagedChange{Key: c.Key.Proto(), Evidence: class, Detail: detail})
	}
	for _, c := range idle {
		e.Changes = append(e.Changes, &musterv1.StagedChange{Key: c.Key.Proto(), Evidence: noEffect, Detail: "data planes get the same configuration"})
	}
	slices.SortStableFunc(e.Changes, func(a, b *musterv1.StagedChange) int { return cmp.Compare(b.GetEvidence(), a.GetEvidence()) })
	e.Callers = slices.Compact(slices.Sorted(slices.Values(e.Callers)))
	return traffic, e
}

// classifier has what the changes of one difference share, and collects their callers in evidence.
type classifier struct {
	Difference
	traffic  Traffic
	evidence *Evidence
	// global are the plugins of the global rules after the change, and streamPorts the ports of stream routes before it.
	global      pluginSet
	streamPorts map[int32]bool
	// opened says for each object which guard its requests no longer meet.
	opened map[resource.Key]string
	// deleted has the deleted routes, by the names in traffic.
	deleted map[string]*state.Entry
}

// classify returns the class of a change that has an effect, and the reason. A kind that is not named here is unmeasured.
func (k *classifier) classify(c state.Change) (musterv1.ChangeEvidence, string) {
	if why := cmp.Or(k.streamsOf(c), k.opensRoutes(c)); why != "" {
		return unmeasured, why
	}
	signals := []string{"the outcomes of all requests"}
	switch c.Key.Kind {
	case musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
		signals = k.routeSignals(c)
	case musterv1.Kind_KIND_LISTENER:
		if onlyForStreams(c) {
			signals = nil
		}
	case musterv1.Kind_KIND_SETTINGS:
		if !proto.Equal(unmeasuredSettings(c.Before), unmeasuredSettings(c.After)) {
			return unmeasured, "no request shows whether the access log still arrives"
		}
	case musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_CONSUMER_GROUP, musterv1.Kind_KIND_PLUGIN_METADATA:
	default:
		return unmeasured, "no gate knows what an object of its kind does"
	}
	if len(signals) == 0 {
		return measured, "it takes no requests from others, so it waits for none"
	}
	for _, p := range k.pluginChanges(c) {
		if why := p.unmeasured(); why != "" {
			return unmeasured, why
		}
		if p.calls() {
			signals = append(signals, "the status of "+p.name)
			k.evidence.Callers, k.evidence.BatchTime = append(k.evidence.Callers, p.name), max(k.evidence.BatchTime, p.batchTime())
		}
	}
	return measured, strings.Join(signals, ", ")
}

// routesOf returns the routes and stream routes that one change reaches.
func (d Difference) routesOf(c state.Change) []state.Change {
	d.Changes = []state.Change{c}
	return d.routes(func(state.Change) bool { return true })
}

// opensRoutes says which guard a change removes, or returns "". Outcomes show that only if an intruder happens to come.
func (k *classifier) opensRoutes(c state.Change) string {
	if why := k.opened[c.Key]; why != "" {
		return "it " + why
	}
	if servesRoutes(c.Key.Kind) && len(k.opened) > 0 && k.changesGuards(c) {
		for _, route := range k.routesOf(c) {
			if why := k.opened[route.Key]; why != "" {
				return route.Key.String() + " " + why
			}
		}
	}
	return ""
}

// routeSignals names what measures the routes that a change reaches. It is empty if they have no requests to lose.
func (k *classifier) routeSignals(c state.Change) (signals []string) {
	var served, narrowed bool
	for _, route := range k.routesOf(c) {
		if route.Key.Kind == musterv1.Kind_KIND_ROUTE {
			name := k.nameAfter(route)
			served = served || route.Before != nil || len(k.traffic.Takes[name]) > 0
			_, found := slices.BinarySearch(k.evidence.Narrowed, name)
			narrowed = narrowed || found
		}
	}
	if served {
		signals = append(signals, "the outcomes of its requests")
	}
	if narrowed {
		signals = append(signals, "the requests that it leaves to other routes or to none")
	}
	return signals
}

// nameAfter returns the name of a route after the change, or its last one.
func (d Difference) nameAfter(route state.Change) string {
	if route.After == nil {
		return nameOf(d.Before, route.Before)
	}
	return nameOf(d.After, route.After)
}

// unmeasuredSettings returns the settings of an entry, which may be nil, without those that show in outcomes.
func unmeasuredSettings(e *state.Entry) *musterv1.Settings {
	s := &musterv1.Settings{}
	proto.Merge(s, resourceOf(e).GetSettings())
	s.TrustedProxies, s.ProxyProtocol, s.Charset = nil, nil, ""
	return s
}
