package convert

import (
	"cmp"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Each IngressClass and Gateway had an address, consumers and global rules of its own, and the output has one of each. This file
// decides which of them are served, and keeps the objects of the others from affecting those.

// class returns the name of an object's IngressClass.
func (m *manifest) class() string {
	return cmp.Or(m.get("spec", "ingressClassName").text(), m.get("metadata", "annotations", "kubernetes.io/ingress.class").text())
}

// isUsualClass reports whether a controller is installed under this name by default.
func isUsualClass(name string) bool {
	return slices.Contains([]string{"apisix", "haproxy", "kong", "muster", "nginx", "traefik"}, name)
}

func (m *manifest) isDefaultClass() bool {
	return m.field("metadata", "annotations", "ingressclass.kubernetes.io/is-default-class").text() == "true"
}

// separateClasses handles files with several IngressClasses. Each was served at an address of its own,
// and all would share one now. A class with a name of its own may have been a private one, so its routes
// are closed, unless it is the default class.
func (k *kubernetes) separateClasses(manifests []*manifest) {
	classOf := func(m *manifest) string {
		if k.live != nil || (m.kind != "Ingress" && m.kind != "ApisixRoute") {
			return ""
		}
		return m.class()
	}
	var seen, first string // first is the first class that is served
	several := false
	for _, m := range manifests {
		class := classOf(m)
		seen = cmp.Or(seen, class)
		several = several || (class != "" && class != seen)
	}
	for _, m := range manifests {
		class := classOf(m)
		from := cmp.Or(m.peek("spec").peek("ingressClassName"), m.value)
		switch {
		case class == "" || !several:
		case !isUsualClass(class) && !k.class(class).isDefaultClass():
			m.private, m.refusals = true, append(m.refusals, refusal{"ingressClassName", "the class " + class + " may be private, and the files have others; convert each class for a gateway group of its own", from})
		case first == "":
			first = class
		case class != first:
			k.left(from, "the class "+class+" now shares its listeners with "+first, "convert each class for a gateway group of its own")
		}
	}
}

// scope is an IngressClass or Gateway, which need not be in the files. A class without a name is an unknown default class.
type scope struct{ kind, namespace, name string }

func (s scope) String() string {
	if s.name == "" {
		return "the default IngressClass"
	}
	return "the " + s.kind + " " + s.name
}

func (k *kubernetes) classScope(m *manifest) scope {
	name := m.class()
	if name == "" && k.defaultClass != nil {
		name = k.defaultClass.name
	}
	return scope{"IngressClass", "default", name}
}

func gatewayScope(m *manifest, ref *value) scope {
	return scope{"Gateway", cmp.Or(ref.get("namespace").text(), m.namespace), ref.get("name").text()}
}

// parent returns the object of a scope, nil if it is not in the files.
func (k *kubernetes) parent(s scope) *manifest {
	return k.byName[[3]string{s.kind, s.namespace, s.name}]
}

// isClosed reports whether the routes that only this Gateway serves are closed. g may be nil.
func (k *kubernetes) isClosed(g *gateway) bool { return g != nil && g.internal && k.hasPublicGateway }

// indexScopes finds the scopes that are served, and those whose routes are closed. It needs the Gateways.
func (k *kubernetes) indexScopes(manifests []*manifest) {
	add := func(s scope, closed bool) {
		if _, known := k.closedScopes[s]; !known && !closed {
			k.servedScopes = append(k.servedScopes, s)
		}
		k.closedScopes[s] = closed
	}
	addGateway := func(s scope) { add(s, k.isClosed(k.gateways[s.namespace+"/"+s.name])) }
	for _, m := range manifests {
		switch m.kind {
		case "Ingress", "ApisixRoute":
			add(k.classScope(m), m.private)
		case "Gateway":
			addGateway(scope{m.kind, m.namespace, m.name})
		case "HTTPRoute", "GRPCRoute":
			for _, ref := range m.get("spec", "parentRefs").items() {
				if isGatewayRef(ref) {
					addGateway(gatewayScope(m, ref))
				}
			}
		}
	}
}

// shareProxy reports whether two scopes are known to configure the same APISIX.
func (k *kubernetes) shareProxy(a, b scope) bool {
	if a == b || k.parent(a) == nil || k.parent(b) == nil {
		return a == b
	}
	proxy := k.proxyOf(k.parent(a))
	return proxy != nil && proxy == k.proxyOf(k.parent(b))
}

// scopeOf returns the scope of one of APISIX's objects without routes; false for other objects, and if that is not known.
func (k *kubernetes) scopeOf(m *manifest) (s scope, known bool) {
	switch m.kind {
	case "Consumer":
		s = gatewayScope(m, m.get("spec", "gatewayRef"))
	case "ApisixConsumer", "ApisixGlobalRule", "ApisixPluginConfig", "ApisixTls":
		s = k.classScope(m)
	}
	return s, s.name != "" && k.live == nil
}

func (m *manifest) isConsumer() bool { return m.kind == "Consumer" || m.kind == "ApisixConsumer" }

// exclusion returns why an object must not affect the routes that are served, "" if it may.
func (k *kubernetes) exclusion(m *manifest) string {
	if m.kind == proxyKind {
		return k.proxyExclusion(m)
	}
	s, known := k.scopeOf(m)
	if !known || slices.ContainsFunc(k.servedScopes, func(served scope) bool { return k.shareProxy(s, served) }) {
		return ""
	}
	if k.closedScopes[s] {
		return "it belongs to " + s.String() + ", whose routes are closed"
	}
	// The scope has no routes here. It may still share an APISIX with one of the other kind, so guards stay, and keys go where that is unlikely.
	likelyApart := func(served scope) bool {
		return internalName.MatchString(s.name) || (served.kind == s.kind && served.name != "" && !isUsualClass(s.name))
	}
	if m.isConsumer() && slices.ContainsFunc(k.servedScopes, likelyApart) {
		return "it belongs to " + s.String() + ", and the routes in the files belong to others"
	}
	return ""
}

// proxyExclusion is exclusion for a GatewayProxy.
func (k *kubernetes) proxyExclusion(proxy *manifest) string {
	named := false
	for s, closed := range k.closedScopes {
		if parent := k.parent(s); parent != nil && k.proxyOf(parent) == proxy {
			named = true
			if !closed {
				return ""
			}
		}
	}
	if !named || proxy == k.globalProxy {
		return ""
	}
	return "the routes of all IngressClasses and Gateways that name it are closed"
}

// separateObjects returns the objects to convert. It notes those that it leaves out, and those that now apply to more routes.
func (k *kubernetes) separateObjects(manifests []*manifest) []*manifest {
	const hint = "convert each class or Gateway for a gateway group of its own"
	k.indexScopes(manifests)
	return slices.DeleteFunc(manifests, func(m *manifest) bool {
		switch reason := k.exclusion(m); {
		case reason == "":
			if other, found := k.newlyReached(m); found {
				k.left(m.value, "now also applies to the routes of "+other.String(), hint)
			}
		case m.kind == "ApisixPluginConfig": // routes name it
			m.refusals = append(m.refusals, refusal{"ingressClassName", reason, m.value})
		default:
			k.left(m.value, "is skipped: "+reason, hint)
			if m.isConsumer() {
				k.omit(musterv1.Kind_KIND_CONSUMER, m.username(), m.value)
			}
			m.plain()
			return true
		}
		return false
	})
}

// newlyReached returns a served scope whose routes a consumer or global rule may not have applied to.
func (k *kubernetes) newlyReached(m *manifest) (other scope, found bool) {
	s, known := k.scopeOf(m)
	if !known || (!m.isConsumer() && m.kind != "ApisixGlobalRule") {
		return scope{}, false
	}
	// An object that names the usual class most likely belongs to the only scope with routes.
	if len(k.servedScopes) == 1 && isUsualClass(s.name) && (k.servedScopes[0].kind != s.kind || k.servedScopes[0].name == "") {
		return scope{}, false
	}
	at := slices.IndexFunc(k.servedScopes, func(served scope) bool { return !k.shareProxy(s, served) })
	if at < 0 {
		return scope{}, false
	}
	return k.servedScopes[at], true
}
