package impact

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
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
	// Narrowed are the routes that may no longer match some of their requests, and Heirs the wider routes that would get
	// those. Both are sorted, and have names as in [Traffic].
	Narrowed, Heirs []string
	// Witnesses has for each measured object the routes whose requests show its effect, unless all or none do.
	Witnesses [][]string
	// Callers are the changed plugins whose failures show in the status of dependencies, sorted. BatchTime is the
	// longest time that one of them takes to call its service after a request.
	Callers   []string
	BatchTime time.Duration
	// Queries has the queries to registries on which changed objects or their routes begin to depend. Each is there
	// by the address of its failure, which may come from a secret, and by the names of the xDS resources that carry it.
	Queries map[string]bool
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
	e := Evidence{Queries: map[string]bool{}}
	effective, idle, after := d.splitByEffect(before)
	d.Changes = effective
	http := d
	http.Changes = slices.DeleteFunc(slices.Clone(d.Changes), onlyForStreams)
	traffic := http.traffic(func(c state.Change) bool { return c.Key.Kind == musterv1.Kind_KIND_ROUTE })

	k := &classifier{
		Difference: d, evidence: &e, moved: d.movements(), streams: indexStreams(d.Before), global: globalPlugins(d.After),
		names: serverNames(d.After), opened: map[resource.Key]string{},
		before: before, after: after, discovers: after != nil && after.CountDiscovered() > 0,
	}
	e.Narrowed, e.Heirs = k.moved.narrowed, k.moved.heirs
	for _, p := range d.LostGuards() {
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
	evidence *Evidence
	moved    movements
	// streams are the stream routes before the change. global has the plugins of the global rules after it, and names
	// the server names with a certificate.
	streams streamIndex
	global  pluginSet
	names   map[string]bool
	// opened says for each object which guard its requests no longer meet.
	opened map[resource.Key]string
	// before and after are the compilations, or nil. discovers is set if after has an upstream that follows a registry.
	before, after *compile.Compiled
	discovers     bool
}

// assessment is what measures a change, unless gap says what nothing measures.
type assessment struct {
	signals []string
	gap     string
	plugins []pluginChange
	// witnesses are the routes that had requests before, or take some, by name.
	witnesses []string
}

// classify returns the class of a change that has an effect, and the reason.
func (k *classifier) classify(c state.Change) (musterv1.ChangeEvidence, string) {
	a := k.assess(c)
	if why := k.opened[c.Key]; why != "" {
		a.gap = "it " + why
	}
	a.gap = cmp.Or(k.streamsOf(c), a.gap, untriedBackup(c))
	for _, p := range a.plugins {
		a.gap = cmp.Or(a.gap, p.unmeasured())
		if p.calls() && !slices.Contains(a.signals, "the status of "+p.name) {
			a.signals, k.evidence.Callers = append(a.signals, "the status of "+p.name), append(k.evidence.Callers, p.name)
		}
		if p.calls() {
			k.evidence.BatchTime = max(k.evidence.BatchTime, p.batchTime())
		}
	}
	if queries := k.newQueries(c); len(queries) > 0 {
		a.signals = append(a.signals, "the status of its queries to registries")
		for _, q := range queries {
			for _, name := range []string{q.StatusAddress(), q.Cluster, q.Secret} {
				k.evidence.Queries[name] = true
			}
		}
	}
	if a.gap != "" {
		return unmeasured, a.gap
	}
	if len(a.witnesses) > 0 {
		k.evidence.Witnesses = append(k.evidence.Witnesses, a.witnesses)
	}
	return measured, cmp.Or(strings.Join(a.signals, ", "), "it takes no requests from others, so it waits for none")
}

const allOutcomes = "the outcomes of all requests"

// assess says what measures each kind. Nothing measures one that is not named here.
func (k *classifier) assess(c state.Change) assessment {
	a := assessment{signals: []string{allOutcomes}}
	switch c.Key.Kind {
	case musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
		return k.assessRoutes(c)
	case musterv1.Kind_KIND_CUSTOM_PLUGIN:
		return k.assessCode(c)
	case musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_CONSUMER_GROUP, musterv1.Kind_KIND_SSL:
		a.plugins = k.differences(pluginsOf(k.Before, c.Before), pluginsOf(k.After, c.After))
		if c.Key.Kind == musterv1.Kind_KIND_CONSUMER_GROUP {
			a.plugins = append(a.plugins, k.overridden(a.plugins)...)
		}
		if name := k.lostName(c); name != "" {
			a.gap = "nothing counts the handshakes for " + name + ", which loses its certificate"
		} else if name := k.unissuedName(c); name != "" {
			a.gap = "nothing shows whether " + name + " gets its certificate, which is ordered after the rollout"
		}
	case musterv1.Kind_KIND_PLUGIN_METADATA:
		if !catalog.PluginNamed(c.Key.ID).Is(catalog.Measured) {
			a.gap = "no request shows whether " + c.Key.ID + " still does its job"
		}
	case musterv1.Kind_KIND_LISTENER:
		if onlyForStreams(c) {
			a.signals = nil
		} else if c.Before != nil || c.Key.ID == "http" || c.Key.ID == "https" { // the default listeners need no object
			a.gap = "nothing counts requests by listener"
		}
	case musterv1.Kind_KIND_SETTINGS:
		if !proto.Equal(unmeasuredSettings(c.Before), unmeasuredSettings(c.After)) {
			a.gap = "only proxy_protocol and charset show in requests"
		}
	default:
		a.gap = "no gate knows what an object of its kind does"
	}
	return a
}

// assessRoutes assesses an object that acts through routes. There are no signals if they have no requests to lose.
func (k *classifier) assessRoutes(c state.Change) (a assessment) {
	var served, narrowed bool
	one := k.Difference
	one.Changes = []state.Change{c}
	for _, route := range one.routes(func(state.Change) bool { return true }) {
		if route.Key.Kind != musterv1.Kind_KIND_ROUTE {
			continue
		}
		_, leaves := k.moved.leaves[route.Key]
		busy := route.Before != nil || len(k.moved.takes[route.Key]) > 0
		served, narrowed = served || busy, narrowed || leaves
		if busy && route.After != nil {
			a.witnesses = append(a.witnesses, nameOf(k.After, route.After))
		}
		if c.Key.Kind == musterv1.Kind_KIND_UPSTREAM {
			continue
		}
		a.plugins = append(a.plugins, k.pluginsOnRequests(route)...)
		if why := k.opened[route.Key]; why != "" {
			a.gap = route.Key.String() + " " + why
		}
	}
	if served {
		a.signals = append(a.signals, "the outcomes of its requests")
	}
	if narrowed {
		a.signals = append(a.signals, "the requests that it leaves to other routes or to none")
	}
	return a
}
