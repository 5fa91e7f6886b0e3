package compile

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/reduced"
)

// maxWarningBytes bounds what ProxylessWarnings compiles.
const maxWarningBytes = 64 << 20

// ProxylessWarnings returns what proxyless gRPC clients cannot honour of the changed objects of a view, and of the plugins and
// upstreams of changed routes. It looks only at routes whose upstream speaks gRPC. Unless the group is known to have such
// clients, these may be for gateways alone: it then passes over those with hosts, and over the settings of upstreams.
func (c *Compiled) ProxylessWarnings(ctx context.Context, v state.View, changed []resource.Key, hasClients bool) resource.Problems {
	t := emptyOf(c.fixed).txn(v)
	routes := map[string]bool{}
	for _, key := range changed {
		t.changed[key] = struct{}{}
		if hasClients || key.Kind != musterv1.Kind_KIND_UPSTREAM {
			addRoutesOf(v, key, routes)
		}
	}
	keep := func(route resource.Key, g *grpcCompiler) {
		for _, w := range g.warnings {
			w.Warning = true
			t.warn(route, resource.Problems{w})
		}
		g.warnings = nil
	}
	// Beyond the limit, the warnings so far are of more use than none.
	_ = t.within(ctx, Limit{Bytes: maxWarningBytes}, func() {
		services := map[string]*grpcCompiler{}
		for _, id := range slices.Sorted(maps.Keys(routes)) {
			e, service := proxylessRoute(v, id, hasClients)
			if e == nil {
				continue
			}
			if services[service.Key.ID] == nil {
				services[service.Key.ID] = t.grpcCompiler(service)
				services[service.Key.ID].quiet = !hasClients
			}
			services[service.Key.ID].route(e)
			keep(e.Key, services[service.Key.ID])
		}
	})
	if hasClients {
		keep(resource.Key{}, t.grpcRules())
	}
	return sortedProblems(t.warnings)
}

// ProxylessChanges returns the keys of the changes to give to ProxylessWarnings. It leaves out a change of nodes or labels
// that would only repeat warnings, at the cost of all routes of the object.
func ProxylessChanges(changes []state.Change, hasClients bool) (keys []resource.Key) {
	warningsOf := func(u *musterv1.Upstream) resource.Problems {
		compiler := &grpcUpstream{Upstream: u, most: 1} // as on a route with limit-conn, which has one warning more
		compiler.compile()
		return compiler.warnings
	}
	sameWarnings := func(a, b *musterv1.Upstream) bool { return !hasClients || slices.Equal(warningsOf(a), warningsOf(b)) }
	for _, c := range changes {
		if c.Before == nil || c.After == nil || !reduced.Equal(c.Before.Served(), c.After.Served()) ||
			!reduced.EqualUpstreams(c.Before.Served(), c.After.Served(), sameWarnings) {
			keys = append(keys, c.Key)
		}
	}
	return keys
}

// addRoutesOf adds the ids of the routes that an object is, or acts on.
func addRoutesOf(v state.View, key resource.Key, ids map[string]bool) {
	switch key.Kind {
	case musterv1.Kind_KIND_ROUTE:
		ids[key.ID] = true
	case musterv1.Kind_KIND_SERVICE:
		for e := range v.RoutesOf(key.ID) {
			ids[e.Key.ID] = true
		}
	case musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
		for e := range v.Referrers(key) {
			addRoutesOf(v, e.Key, ids)
		}
	}
}

// proxylessRoute returns a route and its service, or nil if it is unlikely to be meant for proxyless clients.
func proxylessRoute(v state.View, id string, hasClients bool) (route, service *state.Entry) {
	route, found := v.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id})
	if !found {
		return nil, nil
	}
	r := route.Served().GetRoute()
	if service, found = v.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}); !found || !enabled(r.Status) {
		return nil, nil
	}
	s := service.Served().GetService()
	own, _ := upstreamOf(v, r.GetUpstream(), r.GetUpstreamId())
	inherited, _ := upstreamOf(v, s.GetUpstream(), s.GetUpstreamId())
	if !strings.HasPrefix(cmp.Or(own, inherited).GetScheme(), "grpc") || (!hasClients && len(r.GetHosts())+len(s.GetHosts()) > 0) {
		return nil, nil
	}
	return route, service
}
