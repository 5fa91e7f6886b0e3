package compile

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Describe returns the plugins, example and notes of the server's DescribeObject. v must be the view that c was
// compiled from, and have e. The result has no secrets.
func (c *Compiled) Describe(v state.View, e *state.Entry) *musterv1.DescribeObjectResponse {
	t := &requestTrace{Compiled: c, view: v, out: &musterv1.TraceRequestResponse{}}
	for _, f := range c.faults {
		if f.object == e.Key {
			t.note("It cannot be compiled, and %s: %s", f.effect, f.reason())
		}
	}
	resp := &musterv1.DescribeObjectResponse{}
	service, route := e.Served().GetService(), e.Served().GetRoute()
	if route != nil {
		service, _ = t.served(route.GetId())
		if !enabled(route.Status) {
			t.note("It is disabled, and matches no request.")
		}
		resp.Example = example(v, e.Resource.GetRoute())
	} else if service != nil {
		for r := range v.RoutesOf(e.Key.ID) {
			resp.Example = example(v, r.Resource.GetRoute())
			if enabled(r.Resource.GetRoute().Status) {
				break
			}
		}
	}
	if route != nil || (service != nil && service.GetType() != "stream") {
		all, sources := t.orderedPlugins(service, route)
		for _, p := range all {
			t.addPlugin(p, t.neverRuns(p))
		}
		for _, key := range sources {
			t.addDroppedPlugins(key)
		}
	}
	resp.Plugins, resp.Notes = t.out.GetPlugins(), t.out.GetNotes()
	return resp
}

// pathParameter matches the segments that resource.SplitURI takes for parameters.
var pathParameter = regexp.MustCompile(`/(:[^/]+|\*[^/]*)`)

// example returns a request with a host, path, method and listener of a route, as it is stored.
func example(v state.View, route *musterv1.Route) *musterv1.TraceRequestRequest {
	c := routeCompiler{route: route}
	if e, found := v.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}); found {
		c.service = e.Resource.GetService()
	}
	first := func(values []string) string { return cmp.Or(values...) }
	p := parsePattern(trimmedPrefix(c.service), first(route.GetUris()))
	path := p.literal + strings.TrimSuffix(pathParameter.ReplaceAllString("/"+p.parameters, "/1")[1:], "*")
	host := cmp.Or(strings.Replace(c.hosts()[0], "*", "example", 1), "localhost")

	scheme, id := ListenerHTTP, first(listenersOf(c.service, route))
	if e, found := v.Get(listenerKey(id)); found {
		scheme = cmp.Or(e.Resource.GetListener().GetProtocol(), scheme)
		if !strings.Contains(host, ":") {
			host += ":" + strconv.Itoa(int(e.Resource.GetListener().GetPort()))
		}
	} else if id == ListenerHTTPS {
		scheme = id
	}
	return &musterv1.TraceRequestRequest{Method: first(route.GetMethods()), Url: scheme + "://" + host + path}
}
