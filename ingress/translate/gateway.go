package translate

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// gateway is a Gateway of this controller.
type gateway struct {
	*Object
	spec *gatewayv1.GatewaySpec
	// parents are the Gateway and its ListenerSets, listeners theirs, by precedence.
	parents   []*parent
	listeners []*listener
	// clientCert is the id of the ssl that backends are shown.
	clientCert string
	// proxy is its GatewayProxy, if any.
	proxy   *Object
	refused *fault
}

// parent is what routes attach to: a Gateway or a ListenerSet.
type parent struct {
	*Object
	listeners []*listener
}

type listener struct {
	gatewayv1.Listener
	gateway *gateway
	parent  *parent
	// host is empty for all.
	host string
	// id is that of the group's listener for the port.
	id     string
	status *gatewayv1.ListenerStatus

	termination
	conflict, badKinds *fault
	// taken are the server names that TLSRoutes and TCPRoutes have.
	taken map[string]Key
}

// fault says why the listener is not served.
func (l *listener) fault() *fault {
	if f := cmp.Or(l.gateway.refused, l.refused, l.badCert); f != nil {
		return &fault{Invalid, f.message}
	}
	return l.conflict
}

func (l *listener) passthrough() bool {
	return l.TLS != nil && text(l.TLS.Mode, "") == "Passthrough"
}

func (t *translator) gateways() {
	classes := map[gatewayv1.ObjectName]*fault{}
	for _, o := range t.all("GatewayClass") {
		spec := body[gatewayv1.GatewayClass](o).Spec
		if !t.serves(o) {
			continue
		}
		var f *fault
		if spec.ParametersRef != nil {
			f = faultf("InvalidParameters", "muster has no parameters: remove parametersRef from the GatewayClass")
		}
		classes[gatewayv1.ObjectName(o.Name)] = f
		t.report(o).status = Status{Conditions: []metav1.Condition{condition("Accepted", f), t.supportedVersion()}, SupportedFeatures: features()}
	}
	services, sets := t.gatewayServices(), t.all("ListenerSet")
	for _, o := range t.all("Gateway") {
		g := &gateway{Object: o, spec: &body[gatewayv1.Gateway](o).Spec}
		class, ours := classes[g.spec.GatewayClassName]
		if !ours {
			if t.hasNeighbour(o) {
				delete(services, t.serviceName(g))
			}
			continue
		}
		g.proxy, g.refused = t.proxyOf(o)
		g.refused = cmp.Or(class, g.refused, unsupported(g.spec), unsupportedValue(o.unknownAt("listeners", -1)))
		t.addParent(g, o, g.spec.Listeners)
		for _, set := range sets {
			t.listenerSet(g, set)
		}
		g.findConflicts()
		name := t.serviceName(g)
		t.listen(g, t.expose(g, name, services[name]))
		t.gatewayStatus(g, addressesOf(services[name]))
		delete(services, name)
	}
	maps.DeleteFunc(services, func(_ string, s *Object) bool { return !t.owns(s) })
	t.Obsolete = slices.Sorted(maps.Keys(services))
}

func unsupported(spec *gatewayv1.GatewaySpec) *fault {
	if slices.ContainsFunc(spec.Addresses, func(a gatewayv1.GatewaySpecAddress) bool { return a.Value != "" }) {
		return faultf("UnsupportedAddress", "the address is that of the Gateway's Service: ask the load balancer for one in infrastructure.annotations")
	}
	if slices.ContainsFunc(spec.Addresses, func(a gatewayv1.GatewaySpecAddress) bool { return a.Routability != "" }) {
		return faultf("UnsupportedAddress", "routability is not supported: ask for an internal load balancer in infrastructure.annotations")
	}
	return nil
}

// unsupportedValue returns nil for an empty message.
func unsupportedValue(message string) *fault {
	if message == "" {
		return nil
	}
	return &fault{"UnsupportedValue", message}
}

// listenerSet adds the listeners of a ListenerSet, if it is for the Gateway.
func (t *translator) listenerSet(g *gateway, o *Object) {
	if g.Key() != gatewayOf(o) {
		return
	}
	if !t.allowsSet(g.Object, o) {
		f := faultf("NotAllowed", "the Gateway's allowedListeners do not include the namespace %s", o.Namespace)
		t.report(o).status.Conditions = []metav1.Condition{condition("Accepted", f), condition("Programmed", f)}
		t.parents[o.Key()] = &parent{Object: o}
		return
	}
	t.addParent(g, o, listenersOf(o))
}

func gatewayOf(set *Object) Key {
	ref := body[gatewayv1.ListenerSet](set).Spec.ParentRef
	return Key{text(ref.Kind, "Gateway"), text(ref.Namespace, set.Namespace), string(ref.Name)}
}

func listenersOf(set *Object) (listeners []gatewayv1.Listener) {
	for _, l := range body[gatewayv1.ListenerSet](set).Spec.Listeners {
		listeners = append(listeners, gatewayv1.Listener(l))
	}
	return listeners
}

func (t *translator) allowsSet(g, set *Object) bool {
	allowed := body[gatewayv1.Gateway](g).Spec.AllowedListeners
	return allowed != nil && allowed.Namespaces != nil && t.selects(text(allowed.Namespaces.From, "None"), allowed.Namespaces.Selector, g.Namespace, set.Namespace)
}

// selects reports whether an object in the namespace own accepts those of another.
func (t *translator) selects(from string, selector *metav1.LabelSelector, own, other string) bool {
	if from != "Selector" {
		return from == "All" || from == "Same" && own == other
	}
	s, err := metav1.LabelSelectorAsSelector(selector)
	namespace := t.get(Key{Kind: "Namespace", Name: other})
	return err == nil && namespace != nil && s.Matches(labels.Set(namespace.Labels))
}

func (t *translator) addParent(g *gateway, o *Object, listeners []gatewayv1.Listener) {
	p, status := &parent{Object: o}, &t.report(o).status
	status.Listeners = make([]gatewayv1.ListenerStatus, len(listeners))
	for i, spec := range listeners {
		l := &listener{
			Listener: spec, gateway: g, parent: p, host: text(spec.Hostname, ""), status: &status.Listeners[i],
			id: id(g.Key(), strconv.Itoa(int(spec.Port)), spec.Protocol), taken: map[string]Key{},
		}
		l.status.Name = l.Name
		l.findKinds()
		if l.Protocol == "HTTPS" || l.Protocol == "TLS" && !l.passthrough() {
			t.rememberTermination(l, i)
		}
		if l.TLS != nil && len(l.TLS.Options) > 0 {
			l.refused = unsupportedValue("muster has no TLS options, and those of another controller may restrict access: remove tls.options")
		}
		if l.Filters != nil && len(l.Filters.Requests) > 0 {
			l.refused = unsupportedValue("a listener's filters are not supported, and may restrict access: guard its routes with a plugin, and remove filters")
		}
		l.refused = cmp.Or(l.refused, unsupportedValue(o.unknownAt("listeners", i)))
		p.listeners = append(p.listeners, l)
	}
	t.parents[o.Key()] = p
	g.parents, g.listeners = append(g.parents, p), append(g.listeners, p.listeners...)
}

// routeKinds are the kinds of routes by the protocols that are supported.
var routeKinds = map[gatewayv1.ProtocolType][]gatewayv1.Kind{
	"HTTP": {"HTTPRoute", "GRPCRoute"}, "HTTPS": {"HTTPRoute", "GRPCRoute"}, "TLS": {"TLSRoute"}, "TCP": {"TCPRoute"},
}

// findKinds sets the kinds of routes that the listener takes.
func (l *listener) findKinds() {
	kinds := routeKinds[l.Protocol]
	if kinds == nil {
		l.refused = faultf("UnsupportedProtocol", "the protocol %s is not one of HTTP, HTTPS, TLS and TCP", l.Protocol)
	}
	if l.AllowedRoutes != nil && len(l.AllowedRoutes.Kinds) > 0 {
		kinds = nil
		for _, k := range l.AllowedRoutes.Kinds {
			if text(k.Group, gatewayv1.GroupName) == gatewayv1.GroupName && slices.Contains(routeKinds[l.Protocol], k.Kind) {
				kinds = append(kinds, k.Kind)
			} else {
				l.badKinds = faultf("InvalidRouteKinds", "a listener for %s does not accept %s", l.Protocol, k.Kind)
			}
		}
	}
	for _, kind := range kinds {
		l.status.SupportedKinds = append(l.status.SupportedKinds, gatewayv1.RouteGroupKind{Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: kind})
	}
}

// listen adds a listener to the group for each port of the Gateway, at its target port.
func (t *translator) listen(g *gateway, targets map[int32]int32) {
	served := slices.DeleteFunc(slices.Clone(g.listeners), func(l *listener) bool { return l.fault() != nil })
	ssls := map[int32][]string{}
	for _, l := range served {
		if l.ssl != nil {
			ssls[l.Port] = append(ssls[l.Port], l.ssl.Id)
			t.add(Item{Resource: sslResource(l.ssl), Digest: l.sslDigest, Owners: []Key{l.parent.Key()}})
		}
	}
	for _, l := range served {
		if known := t.items[resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: l.id}]; known != nil { // its digest covers all ssls
			known.own(l.parent.Key())
			continue
		}
		t.putListener(l.parent.Key(), &musterv1.Listener{Id: l.id, Port: targets[l.Port], Protocol: strings.ToLower(string(l.Protocol)), SslIds: ssls[l.Port]})
	}
}

func (t *translator) putListener(owner Key, l *musterv1.Listener) {
	t.put(owner, &musterv1.Resource{Kind: &musterv1.Resource_Listener{Listener: l}})
}

func (t *translator) gatewayStatus(g *gateway, addresses []Address) {
	var unreachable *fault
	if t.get(t.options.Service) == nil {
		unreachable = faultf("AddressNotAssigned", "%s, which exposes the data planes, does not exist", t.options.Service)
	} else if len(addresses) == 0 {
		unreachable = faultf("AddressNotAssigned", "the Service %s/%s has no address yet", t.options.Service.Namespace, t.serviceName(g))
	} else if t.Services[g.Key()] != nil {
		unreachable = faultf(Pending, "the Service %s/%s is being changed", t.options.Service.Namespace, t.serviceName(g))
	}
	status := &t.report(g.Object).status
	status.AttachedListenerSets = new(int32)
	for _, p := range g.parents {
		var invalid []string
		for _, l := range p.listeners {
			l.status.Conditions = []metav1.Condition{
				l.accepted(), condition("ResolvedRefs", cmp.Or(l.badCert, l.skippedCert, l.badKinds)), condition("Programmed", l.fault()),
			}
			if l.conflict != nil {
				l.status.Conditions = append(l.status.Conditions, despite("Conflicted", l.conflict))
			}
			if l.fault() != nil {
				invalid = append(invalid, string(l.Name))
			}
		}
		accepted, programmed := condition("Accepted", nil), unreachable
		f := cmp.Or(g.refused, faultf("ListenersNotValid", "these listeners are not valid: %s", strings.Join(invalid, ", ")))
		if len(invalid) == len(p.listeners) {
			accepted, programmed = condition("Accepted", f), f
		} else if len(invalid) > 0 {
			accepted = despite("Accepted", f)
		}
		t.report(p.Object).status.Conditions = []metav1.Condition{accepted, condition("Programmed", programmed)}
		if p.Kind == "ListenerSet" && accepted.Status == metav1.ConditionTrue {
			*status.AttachedListenerSets++
		}
	}
	if tls := g.spec.TLS; tls != nil && tls.Backend != nil && tls.Backend.ClientCertificateRef != nil {
		status.Conditions = append(status.Conditions, condition("ResolvedRefs", t.clientCertificate(g, *tls.Backend.ClientCertificateRef)))
	}
	for _, a := range addresses {
		kind := gatewayv1.IPAddressType
		if a.IP == "" {
			kind = gatewayv1.HostnameAddressType
		}
		status.Addresses = append(status.Addresses, gatewayv1.GatewayStatusAddress{Type: &kind, Value: cmp.Or(a.IP, a.Hostname)})
	}
}
