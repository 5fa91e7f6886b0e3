package translate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
)

// route has the fields of all kinds of routes.
type route struct {
	Spec struct {
		ParentRefs []gatewayv1.ParentReference
		Hostnames  []string
		Rules      []rule
	}
}

type rule struct {
	Name               any // of the wrong type it closes the rule
	BackendRefs        []gatewayv1.BackendRef
	Filters            []gatewayv1.HTTPRouteFilter
	Timeouts           gatewayv1.HTTPRouteTimeouts
	Retry              *gatewayv1.HTTPRouteRetry
	SessionPersistence *gatewayv1.SessionPersistence

	json []byte // for package convert
}

func (r *rule) UnmarshalJSON(data []byte) error {
	type fields rule
	r.json = slices.Clone(data)
	return json.Unmarshal(data, (*fields)(r))
}

// attachment is what became of a route at a listener.
type attachment struct {
	// unserved says why no request reaches it.
	unserved *fault
	// invalid has a text for each rule that is not served as it is written.
	invalid []string
	// warnings are about rules that are served.
	warnings []string
}

// route attaches a route to the listeners of its parents.
func (t *translator) route(o *Object) {
	spec, status := body[route](o).Spec, &t.report(o).status
	done := map[*listener]attachment{}
	for at, ref := range spec.ParentRefs {
		p := t.parents[parentKey(o, ref)]
		if p == nil || text(ref.Group, gatewayv1.GroupName) != gatewayv1.GroupName {
			continue
		}
		listeners, refused := t.listenersFor(o, p, ref)
		var best attachment
		for i, l := range listeners {
			if _, twice := done[l]; !twice {
				done[l] = t.attach(o, l)
			}
			if i == 0 || best.unserved != nil {
				best = done[l]
			}
		}
		var partial []metav1.Condition
		if n := len(best.invalid); n > 0 && n == len(spec.Rules) {
			refused = faultf("UnsupportedValue", "%s", strings.Join(best.invalid, "; "))
		} else if n > 0 {
			partial = append(partial, despite("PartiallyInvalid", faultf("UnsupportedValue", "Dropped Rule: %s", strings.Join(best.invalid, "; "))))
		}
		status.Parents = append(status.Parents, ParentStatus{ParentRef: &spec.ParentRefs[at], Conditions: append([]metav1.Condition{
			condition("Accepted", refused), condition("ResolvedRefs", t.unresolved(o)), condition("Programmed", cmp.Or(refused, best.unserved)),
		}, partial...)})
	}
	if len(status.Parents) > 0 {
		_, problems := convert.Cluster{}.Annotations(o.Kind, o.Annotations)
		t.report(o).warn(textsOf(problems)...)
	}
}

func parentKey(o *Object, ref gatewayv1.ParentReference) Key {
	return Key{text(ref.Kind, "Gateway"), text(ref.Namespace, o.Namespace), string(ref.Name)}
}

// listenersFor returns the listeners of a parent that take a route, or why none does.
func (t *translator) listenersFor(o *Object, p *parent, ref gatewayv1.ParentReference) ([]*listener, *fault) {
	listeners := slices.DeleteFunc(slices.Clone(p.listeners), func(l *listener) bool {
		return ptr.Deref(ref.SectionName, l.Name) != l.Name || ptr.Deref(ref.Port, l.Port) != l.Port
	})
	if len(listeners) == 0 {
		return nil, faultf("NoMatchingParent", "%s has no listener with this name and port", p.Key())
	}
	if listeners = slices.DeleteFunc(listeners, func(l *listener) bool { return !t.allows(l, o) }); len(listeners) == 0 {
		return nil, faultf("NotAllowedByListeners", "no listener allows a route of the kind %s from the namespace %s", o.Kind, o.Namespace)
	}
	if listeners = slices.DeleteFunc(listeners, func(l *listener) bool { return len(l.hostsOf(o)) == 0 }); len(listeners) == 0 {
		return nil, faultf("NoMatchingListenerHostname", "no listener has one of the route's hostnames")
	}
	return listeners, nil
}

func (t *translator) allows(l *listener, o *Object) bool {
	namespaces := ptr.Deref(ptr.Deref(l.AllowedRoutes, gatewayv1.AllowedRoutes{}).Namespaces, gatewayv1.RouteNamespaces{})
	return slices.ContainsFunc(l.status.SupportedKinds, func(k gatewayv1.RouteGroupKind) bool { return string(k.Kind) == o.Kind }) &&
		t.selects(text(namespaces.From, "Same"), namespaces.Selector, l.parent.Namespace, o.Namespace)
}

// covers reports whether a hostname, which is empty for all, matches all that another one does.
func covers(host, other string) bool {
	return host == "" || host == other || host[0] == '*' && strings.HasSuffix(other, host[1:])
}

// hostsOf returns the hostnames that a route and the listener have in common.
func (l *listener) hostsOf(o *Object) []string {
	names := body[route](o).Spec.Hostnames
	if len(names) == 0 {
		return []string{l.host}
	}
	var hosts []string
	for _, name := range names {
		if covers(l.host, name) {
			hosts = append(hosts, name)
		} else if covers(name, l.host) {
			hosts = append(hosts, l.host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// attach adds what serves a route at a listener. A request belongs to the listener with the most
// specific hostname, also if that one has no route for it.
func (t *translator) attach(o *Object, l *listener) attachment {
	l.status.AttachedRoutes++
	if f := l.fault(); f != nil {
		return attachment{unserved: faultf(Invalid, "the listener %s is not valid: %s", l.Name, f.message)}
	}
	hosts := l.hostsOf(o)
	var except []string
	var narrower []*listener
	if l.host == "" || l.host[0] == '*' {
		narrower = l.gateway.listeners
	}
	for _, other := range narrower {
		if other.id != l.id || other.host == l.host || !covers(l.host, other.host) {
			continue
		}
		hosts = slices.DeleteFunc(hosts, func(host string) bool { return covers(other.host, host) })
		if slices.ContainsFunc(hosts, func(host string) bool { return covers(host, other.host) }) {
			except = append(except, other.host)
		}
	}
	switch {
	case len(hosts) == 0:
		return attachment{unserved: faultf("Conflicted", "listeners other than %s match the route's hostnames", l.Name)}
	case l.Protocol == "TLS" || l.Protocol == "TCP":
		return attachment{unserved: t.streamRoute(o, l, hosts)}
	}
	proxy, _ := proxyRef(l.gateway.Object)
	leads := t.leads(o, l.gateway, hosts)
	a := remember(t, fmt.Sprintln(o.Key(), l.id, l.host, hosts, except, proxy, leads, t.foreignGuard(o, l)), func() attachment {
		return t.httpRoute(t.get(o.Key()), l, hosts, except, leads)
	})
	t.report(o).warn(a.warnings...)
	a.unserved = t.blocked(o, hosts)
	return a
}

// unresolved returns the first reference of a route that leads nowhere.
func (t *translator) unresolved(o *Object) *fault {
	for _, r := range body[route](o).Spec.Rules {
		refs := slices.Clone(r.BackendRefs)
		for _, f := range r.Filters {
			if f.RequestMirror != nil {
				refs = append(refs, gatewayv1.BackendRef{BackendObjectReference: f.RequestMirror.BackendRef})
			}
		}
		for _, ref := range refs {
			if _, f := t.backendRef(o.Key(), ref); f != nil {
				return f
			}
		}
		if f := t.missingExtension(o, r); f != nil {
			return f
		}
	}
	return nil
}

func (t *translator) missingExtension(o *Object, r rule) *fault {
	for _, f := range r.Filters {
		ref := f.ExtensionRef
		if ref == nil {
			continue
		}
		to := Key{string(ref.Kind), o.Namespace, string(ref.Name)}
		if !slices.Contains([]string{"/ConfigMap", apisixGroup + "/PluginConfig", apisixGroup + "/ApisixPluginConfig"}, string(ref.Group)+"/"+to.Kind) {
			return faultf("InvalidKind", "%s is not a ConfigMap, PluginConfig or ApisixPluginConfig", to)
		}
		if t.get(to) == nil {
			return faultf("BackendNotFound", "%s does not exist", to)
		}
	}
	return nil
}
