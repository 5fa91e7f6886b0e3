package compile

import (
	"context"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// LevelChange is what a change of a group's level means for its objects.
type LevelChange struct {
	// Effects are the fields for which a checked feature makes a difference, whether or not the change affects the feature.
	Effects level.Effects
	// Faults has the cause for each object that is served as it is stored before a raise, and not after it.
	Faults resource.Problems
}

// CompareLevels compiles the same objects at the higher of two levels. It compiles them at the lower one too if an object
// fails, because that object may not have reached all checks. Between the steps it stops with the error of ctx.
func CompareLevels(ctx context.Context, before, after state.View) (LevelChange, error) {
	lower, higher := before, after
	if after.Level() < before.Level() {
		lower, higher = after, before
	}
	change := LevelChange{Effects: level.Effects{}}
	faults := compileRecording(higher, change.Effects).faults
	if len(faults) == 0 || ctx.Err() != nil {
		return change, ctx.Err()
	}
	faultyBelow := map[resource.Key]bool{}
	for _, f := range compileRecording(lower, change.Effects).faults {
		faultyBelow[f.object] = true
	}
	for _, f := range faults {
		if !faultyBelow[f.object] && after.Level() > before.Level() {
			f.cause.Message = f.object.String() + " " + f.effect.String() + ": " + f.cause.Message
			change.Faults = append(change.Faults, f.cause)
		}
	}
	return change, ctx.Err()
}

// compileRecording compiles a view for data planes and for proxyless clients, and adds the effects of features to a set.
// Disabled routes count, because they may be enabled after the change.
func compileRecording(v state.View, effects level.Effects) *Compiled {
	compiled, _, _ := emptyWith(&fixed{plugin.Set().Recording(effects), encodedRoutes(notFoundRoute())}).Next(v, allOf(v))
	t, services := compiled.txn(v), map[string]*grpcCompiler{}
	for e := range v.All(musterv1.Kind_KIND_ROUTE) {
		if !enabled(e.Served().GetRoute().Status) {
			t.routeCompiler(e).compileFitting()
		} else if route, service := proxylessRoute(v, e.Key.ID, true); route != nil {
			if services[service.Key.ID] == nil {
				services[service.Key.ID] = t.grpcCompiler(service)
			}
			services[service.Key.ID].route(route)
		}
	}
	recordObjects(v, effects)
	t.recordSharedManagers(effects)
	recordCode(v, effects)
	return compiled
}

// recordObjects has the checks of features that act on a whole listener or outside the compiler.
func recordObjects(v state.View, effects level.Effects) {
	var shared []resource.Key
	for e := range v.Entries() {
		if strings.HasPrefix(openid.DocumentURL(e.Resource), openid.SecretURL) {
			effects.Add(level.SecretDocuments, e.Key, "plugins.openid-connect.discovery")
		}
		recordDiscovery(e, effects)
		s := e.Served().GetSsl()
		if level.RefusesPlainHTTP(s) {
			effects.Add(level.RefusedPlainHTTP, e.Key, "client")
		}
		if s != nil && serves(s) && !ofListeners(s) {
			shared = append(shared, e.Key)
		}
	}
	if len(shared) > 1 {
		for _, key := range shared {
			effects.Add(level.SharedTLS, key, "")
		}
	}
}

// recordSharedManagers names the ssls that have a connection manager of their own only below [level.SharedManagers], and
// the local limits, whose counters then merge.
func (t *txn) recordSharedManagers(effects level.Effects) {
	listeners, _ := t.listeners()
	group, merges := t.offers(), false
	for _, l := range listeners {
		if l.GetProtocol() != ListenerHTTPS {
			continue
		}
		offers := t.offersOf(l, group)
		if !slices.ContainsFunc(offers, func(o offer) bool { return o.ssl != offers[0].ssl }) {
			continue // one ssl keeps its manager
		}
		for _, o := range offers {
			if sharedMark(t.view.Level(), l, o.ssl) == wire.SharedManager {
				merges = true
				effects.Add(level.SharedManagers, resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: o.ssl.GetId()}, "")
			}
		}
	}
	if !merges {
		return
	}
	for _, prefix := range localLimitParts {
		for _, p := range partsAt(t.parts.Root(), prefix) {
			if p.origin != (resource.Key{}) {
				effects.Add(level.SharedManagers, p.origin, "plugins")
			}
		}
	}
}

// recordUpstream checks an upstream that the route sends requests to. The upstream is defined in owner, at path.
func (c *routeCompiler) recordUpstream(u *musterv1.Upstream, owner resource.Key, path string, o *plugin.Output) {
	record := func(f level.Feature, field string) {
		c.plugins.Effects().Add(f, owner, strings.TrimPrefix(path+"."+field, "."))
	}
	if mayLackKey(u, o.Tuning) {
		record(level.HashFallback, "hash_on")
	}
	if o.Rewrite.Host != "" && choosesHost(u) {
		record(level.UpstreamHostFirst, "pass_host")
	}
	if hashesForwardedFor(u) {
		record(level.ArrivedHeaders, "key")
	}
}

// recordComparison checks a comparison in the field of an object.
func (c *routeCompiler) recordComparison(v resource.Condition, object resource.Key, field string) {
	effects := c.plugins.Effects()
	if effects == nil {
		return
	}
	variable := catalog.VariableNamed(v.Var)
	if feature, without := plugin.Inexact(variable); without != "" {
		effects.Add(feature, object, field)
	}
	if variable.Name == "http_" && variable.Header() == transferEncoding {
		effects.Add(level.ArrivedHeaders, object, field)
	}
	if m, _, problem := comparisonOf(v); problem == nil && variable.Name == "arg_" && (m.bare || m.matches("")) {
		effects.Add(level.BareArguments, object, field)
	}
	if (variable.Name == "arg_" || variable.Name == "uri") && hasEndAnchor(v) {
		effects.Add(level.RefusedLineBreaks, object, field)
	}
}
