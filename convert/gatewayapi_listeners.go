package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
)

// gateway is a Gateway in the files.
type gateway struct {
	*manifest
	listeners []*gatewayListener
	// internal says that its name, its class or the annotations for its load balancer call it so.
	internal bool
}

// internalName matches the words with which people and cloud providers mark private load balancers.
var internalName = regexp.MustCompile(`(?i)internal|private|rilb`)

// gatewayListener is a listener for HTTP or HTTPS.
type gatewayListener struct {
	name, port, hostname string
	https, sameNamespace bool
	// private says that it has an unusual port, and its Gateway also has the usual one.
	private bool
	// certificates have no hosts yet.
	certificates []kubeCertificate
	// hosts are those of the attached routes.
	hosts []string
	// refusals close the attached routes.
	refusals []refusal
}

// gateway reads the listeners of a Gateway.
func (k *kubernetes) gateway(m *manifest) {
	g, spec := &gateway{manifest: m}, m.get("spec")
	if len(k.gateways) > 0 {
		k.left(m.value, "now shares its listeners with the other Gateways", "convert each Gateway for a gateway group of its own")
	}
	k.gateways[m.namespace+"/"+m.name] = g
	spec.ignore("gatewayClassName", "allowedListeners")
	spec.get("infrastructure").ignore("labels")
	balancer := spec.get("infrastructure", "annotations")
	g.internal = internalName.MatchString(m.name+" "+spec.get("gatewayClassName").text()) || slices.ContainsFunc(balancer.fields(), func(a member) bool {
		return !strings.EqualFold(a.text(), "false") && internalName.MatchString(a.name+" "+a.text())
	})
	k.hasPublicGateway = k.hasPublicGateway || !g.internal
	for _, v := range []*value{balancer, spec.get("infrastructure", "parametersRef"), spec.get("addresses"), spec.peek("tls").peek("backend"), spec.get("backendTLS")} {
		if v != nil && v != m.proxyRef() {
			k.left(v, "was not converted", "")
			v.plain()
		}
	}
	for _, v := range spec.get("listeners").items() {
		protocol := v.get("protocol").text()
		if protocol != "HTTP" && protocol != "HTTPS" {
			k.left(v, "is skipped: listeners for "+protocol+" are not converted", "")
			v.plain()
			continue
		}
		l := &gatewayListener{
			name: v.get("name").text(), port: v.get("port").text(), hostname: v.get("hostname").text(), https: protocol == "HTTPS",
			sameNamespace: cmp.Or(v.get("allowedRoutes", "namespaces", "from").text(), "Same") == "Same",
		}
		v.get("allowedRoutes").ignore("kinds")
		if selector := v.get("allowedRoutes", "namespaces", "selector"); selector != nil {
			k.left(selector, "is skipped: the routes of all namespaces are converted", "")
			selector.plain()
		}
		v.get("tls", "mode")
		ca := l.clientAuthority(m, v)
		for _, ref := range v.get("tls", "certificateRefs").items() {
			ref.ignore("kind", "group")
			c := kubeCertificate{secret: m.reference(ref), ca: ca, from: ref}
			if ca != "" {
				c.depth = proto.Int32(gatewayVerifyDepth)
			}
			l.certificates = append(l.certificates, c)
		}
		if ca != "" && len(l.certificates) == 0 {
			l.refusals = append(l.refusals, refusal{"mTLS", "the listener has no certificate", v})
		}
		l.refusals = append(l.refusals, unknownFields(v)...)
		g.listeners = append(g.listeners, l)
	}
	usual := map[bool]string{false: "80", true: "443"}
	for _, l := range g.listeners {
		l.private = l.port != usual[l.https] && slices.ContainsFunc(g.listeners, func(other *gatewayListener) bool { return other.port == usual[l.https] })
	}
	// What no HTTPS listener has read applies to none.
	spec.get("tls", "frontend", "default").ignore("validation")
	for _, p := range spec.get("tls", "frontend", "perPort").items() {
		p.ignore("port")
		p.get("tls").ignore("validation")
	}
	m.refusals = append(m.refusals, unknownFields(spec)...)
}

// gatewayVerifyDepth is the longest chain of a client's certificate. The Gateway API sets no limit.
const gatewayVerifyDepth = 10

// reference returns the object that ref names, as namespace/name.
func (m *manifest) reference(ref *value) string {
	return cmp.Or(ref.get("namespace").text(), m.namespace) + "/" + ref.get("name").text()
}

// clientAuthority returns the ConfigMap or Secret with the CA for a listener's clients, "" if it has none.
func (l *gatewayListener) clientAuthority(g *manifest, listener *value) string {
	frontend := g.get("spec", "tls", "frontend")
	validation := frontend.get("default", "validation")
	for _, p := range frontend.get("perPort").items() {
		if p.get("port").text() == l.port {
			validation = p.get("tls", "validation")
		}
	}
	if validation = cmp.Or(listener.get("tls", "frontendValidation"), validation); validation == nil || !l.https {
		return ""
	}
	refs, mode := validation.get("caCertificateRefs").items(), validation.get("mode").text()
	if len(refs) != 1 || (mode != "" && mode != "AllowValidOnly") {
		l.refusals = append(l.refusals, refusal{"mTLS", "only one CA with the mode AllowValidOnly is converted", validation})
		validation.plain()
		return ""
	}
	refs[0].ignore("kind", "group")
	ca := g.reference(refs[0])
	l.refusals = append(l.refusals, unknownFields(validation)...)
	return ca
}

// attachment is where a route is served.
type attachment struct {
	// hosts are those that both the route and one of its listeners accept. None are all.
	hosts []string
	// plain has those of them, "" for all, that are served without TLS too.
	plain    map[string]bool
	refusals []refusal
	// gateways serve the route; nil stands for those that are not in the files.
	gateways []*manifest
	// nowhere is set if no listener that is served takes the route.
	nowhere bool
}

// isGatewayRef reports whether the parent of a route is a Gateway or some of its listeners.
func isGatewayRef(parent *value) bool {
	kind := parent.get("kind").text()
	return kind == "" || strings.EqualFold(kind, "Gateway") || strings.HasSuffix(kind, "ListenerSet")
}

// attach finds the listeners of a route. One whose Gateway is not in the files is served on all.
func (k *kubernetes) attach(m *manifest) attachment {
	own, parents := m.get("spec", "hostnames").texts(), m.get("spec", "parentRefs").items()
	at, unknown, private := attachment{plain: map[string]bool{}}, len(parents) == 0, false
	for _, parent := range parents {
		parent.ignore("group")
		if !isGatewayRef(parent) {
			parent.ignore("namespace", "name", "sectionName", "port")
			continue
		}
		kind, section, port := cmp.Or(parent.get("kind").text(), "Gateway"), parent.get("sectionName").text(), parent.get("port").text()
		at.refusals = append(at.refusals, k.policiesFor(kind, parent.get("name").text())...)
		g := k.gateways[m.reference(parent)]
		if kind != "Gateway" {
			at.refusals = append(at.refusals, refusal{"parentRefs", "the listeners of a " + kind + " are not converted, and may restrict access", parent})
		}
		if g == nil || kind != "Gateway" {
			unknown = true
			continue
		}
		if k.isClosed(g) {
			private = true
			continue
		}
		k.uses(m.value, g.value)
		if !slices.Contains(at.gateways, g.manifest) {
			at.gateways = append(at.gateways, g.manifest)
		}
		at.refusals = slices.Concat(at.refusals, g.refusals, k.policiesFor("GatewayClass", g.get("spec", "gatewayClassName").text()))
		for _, l := range g.listeners {
			hosts := l.accepted(own)
			otherListener := (section != "" && section != l.name) || (port != "" && port != l.port)
			namespaceRefused := l.sameNamespace && m.namespace != g.namespace
			if otherListener || namespaceRefused || len(hosts) == 0 {
				continue
			}
			if l.private {
				private = true
				continue
			}
			at.hosts, l.hosts, at.refusals = append(at.hosts, hosts...), append(l.hosts, hosts...), append(at.refusals, l.refusals...)
			for _, host := range hosts {
				at.plain[host] = at.plain[host] || !l.https
			}
			if hosts[0] == "" && slices.ContainsFunc(l.certificates, func(c kubeCertificate) bool { return c.ca != "" }) {
				at.refusals = append(at.refusals, refusal{"mTLS", "client certificates can be required only for a route with a host", parent})
			}
		}
	}
	if unknown {
		at.gateways = append(at.gateways, nil)
	}
	at.nowhere = !unknown && len(at.hosts) == 0
	switch {
	case unknown && (len(own) > 0 || len(at.hosts) == 0):
		at.hosts, at.plain[""] = own, true
	case len(at.hosts) > 0:
		slices.Sort(at.hosts)
		if at.hosts = slices.Compact(at.hosts); at.hosts[0] == "" {
			at.hosts = nil
		}
	case private:
		at.hosts, at.refusals = own, append(at.refusals, refusal{"parentRefs", "its Gateway is internal, or its listener has a port of its own, which may be private", parents[0]})
	default:
		at.hosts, at.refusals = own, append(at.refusals, refusal{"parentRefs", "no listener of its Gateway accepts its namespace and hosts", parents[0]})
	}
	return at
}

// accepted returns the hosts of a route that a listener serves; "" stands for all.
func (l *gatewayListener) accepted(hosts []string) (accepted []string) {
	if len(hosts) == 0 {
		return []string{l.hostname}
	}
	for _, host := range hosts {
		if l.hostname == "" || covers(l.hostname, host) {
			accepted = append(accepted, host)
		} else if covers(host, l.hostname) {
			accepted = append(accepted, l.hostname)
		}
	}
	return accepted
}

// splitByScheme marks the routes of a service that are only for HTTPS. A route with hosts of both kinds
// becomes two.
func (at attachment) splitByScheme(s *kubeService) {
	if at.plain[""] || len(at.plain) == 0 {
		return
	}
	plain := slices.DeleteFunc(slices.Clone(at.hosts), func(host string) bool { return !at.plain[host] })
	secure := slices.DeleteFunc(slices.Clone(at.hosts), func(host string) bool { return at.plain[host] })
	for _, r := range s.routes {
		r.httpsOnly = len(plain) == 0
		if len(plain) > 0 && len(secure) > 0 {
			other := r.variant("https")
			r.Hosts, other.Hosts, other.httpsOnly = plain, secure, true
			s.routes = append(s.routes, other)
		}
	}
}

// serveGateways has the certificates of listeners served, for the hosts of their routes if they have none.
func (k *kubernetes) serveGateways(manifests []*manifest) {
	for _, m := range manifests {
		if m.kind != "Gateway" {
			continue
		}
		g := k.gateways[m.namespace+"/"+m.name]
		for _, l := range g.listeners {
			if l.private || k.isClosed(g) {
				continue
			}
			slices.Sort(l.hosts)
			hosts := slices.DeleteFunc(slices.Compact(l.hosts), func(host string) bool { return host == "" })
			if l.hostname != "" {
				hosts = []string{l.hostname}
			}
			for _, c := range l.certificates {
				c.hosts = hosts
				if len(hosts) == 0 {
					k.left(c.from, "is skipped: neither the listener nor a route has a host", "add the certificate to `ssls`")
					continue
				}
				k.serve(c)
			}
			for _, r := range slices.Concat(m.refusals, l.refusals) { // also if no route is attached
				k.left(r.from, "closes the routes of its Gateway or listener: "+r.reason, "")
			}
		}
	}
}
