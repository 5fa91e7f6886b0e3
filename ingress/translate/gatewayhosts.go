package translate

import (
	"slices"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// Gateways have listeners of their own, so their routes share nothing with Ingresses but this: data planes
// refuse a host on all listeners while an ssl requires client certificates for it. The older of the two wins.

// httpKinds are the routes of the Gateway API that such a requirement can block.
var httpKinds = []string{"HTTPRoute", "GRPCRoute"}

// indexRoute states the hosts that a route has at the Gateways of this controller.
func (t *translator) indexRoute(o *Object) {
	u := &unit{Object: o}
	for _, ref := range body[route](o).Spec.ParentRefs {
		if text(ref.Group, gatewayv1.GroupName) != gatewayv1.GroupName {
			continue
		}
		listeners, _ := t.listenersFor(o, t.outline(parentKey(o, ref)), ref)
		for _, l := range listeners {
			u.hosts = append(u.hosts, l.hostsOf(o)...)
		}
		if len(listeners) > 0 {
			t.useRoutePolicies(o, parentKey(o, ref))
		}
	}
	u.hosts = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(u.hosts))), func(host string) bool { return host == "" })
	t.units[o.Key()], t.origin = u, originOf(o)
	for _, host := range u.hosts {
		t.state(Key{Kind: gatewayUsers, Name: host}, nil)
	}
}

// useRoutePolicies states that the policies for a route and for the Services of its namespace apply at a parent.
func (t *translator) useRoutePolicies(o *Object, parent Key) {
	t.usePolicies(routePolicy, o.Key(), parent)
	for _, rule := range body[route](o).Spec.Rules {
		for _, ref := range rule.BackendRefs {
			if text(ref.Namespace, o.Namespace) == o.Namespace {
				t.usePolicies(backendPolicy, Key{text(ref.Kind, "Service"), o.Namespace, string(ref.Name)}, parent)
			}
		}
	}
}

// outline returns a parent with enough of its listeners to attach routes. It has none unless it is a
// Gateway of this controller, or a ListenerSet that one allows.
func (t *translator) outline(key Key) *parent {
	p := &parent{Object: t.get(key)}
	var specs []gatewayv1.Listener
	switch {
	case p.Object == nil:
		p.Object = &Object{}
	case key.Kind == "Gateway" && t.isOurs(p.Object):
		specs = body[gatewayv1.Gateway](p.Object).Spec.Listeners
	case key.Kind == "ListenerSet":
		if g := t.get(gatewayOf(p.Object)); g != nil && g.Kind == "Gateway" && t.isOurs(g) && t.allowsSet(g, p.Object) {
			specs = listenersOf(p.Object)
		}
	}
	for _, spec := range specs {
		l := &listener{Listener: spec, parent: p, host: text(spec.Hostname, ""), status: &gatewayv1.ListenerStatus{}}
		l.findKinds()
		p.listeners = append(p.listeners, l)
	}
	return p
}

// blocked warns a route of each host at which client certificates are required, and returns a fault if
// it has no other.
func (t *translator) blocked(o *Object, hosts []string) *fault {
	var faults []*fault
	for _, host := range hosts {
		// Only these hosts are looked up, so that other Ingresses do not make the Gateway API's step run.
		if !slices.ContainsFunc(t.stated(Key{Kind: metDemands}), func(f fact) bool { return covers(f.value.(string), host) }) {
			continue
		}
		if s := t.served(host); s.rank == verified {
			f := faultf("Conflicted", "%s is not served: %s requires client certificates for it", host, s.String())
			t.report(o).warn(f.message)
			faults = append(faults, f)
		}
	}
	if len(faults) < len(hosts) {
		return nil
	}
	return faults[0]
}
