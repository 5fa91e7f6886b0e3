package convert

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// isKubernetes recognises manifests, and lists of them.
func isKubernetes(d *value) bool { return d.has("apiVersion") && d.has("kind") }

// manifest is an object of Kubernetes.
type manifest struct {
	*value
	// group is that of the API, without its version.
	group, kind, namespace, name string
	// refusals close all routes of the object.
	refusals []refusal
	// private says that its IngressClass is not served with the others.
	private bool
	// repeated says that an earlier object has the same name. Its routes are closed, and win where both match alike.
	repeated bool
	// applied says that the object, a policy, has changed or closed a route.
	applied bool
}

// kubernetes holds all manifests: objects with routes name others.
type kubernetes struct {
	*converter
	// live is the cluster that the objects are in, nil for files.
	live      *Cluster
	manifests []*manifest
	byName    map[[3]string]*manifest // by kind, namespace and name
	services  []*kubeService
	// streams has the rule of each stream route with a server name.
	streams map[*musterv1.StreamRoute]*value
	// certificates are in the order in which they were first named.
	certificates []*kubeCertificate
	// current is what is being converted. The notes on each object that find returns count for it.
	current *value
	// global are the objects whose notes count for all services.
	global []*value

	// hosts are those of the rules of Ingresses, and paths their paths by pathKey.
	hosts map[string]Host
	paths map[string]*ingressPath
	// claimed has what those paths take, by host and [precedence.Claim.Path], the oldest first.
	claimed map[[2]string][]ingressClaim
	// complete has the hosts with a route for every path.
	complete map[string]bool
	// annotatedClasses have an Ingress with annotations of ingress-nginx, apisixClasses one with those of APISIX.
	annotatedClasses, apisixClasses map[string]bool
	defaultClass                    *manifest
	// nginxSettings are access controls in the ConfigMap of ingress-nginx.
	nginxSettings []refusal
	// inherited are the other guards of [Cluster.Inherited], which no annotation replaces.
	inherited []refusal

	// gateways are by namespace/name.
	gateways map[string]*gateway
	plain    []plainHosts
	// hasPublicGateway closes the routes that only internal Gateways serve.
	hasPublicGateway bool
	// closedScopes says of each scope with routes whether those are closed. servedScopes are the others, in the order of the files.
	closedScopes map[scope]bool
	servedScopes []scope

	// everywhere are plugins for all requests that a global rule cannot have.
	everywhere []sharedPlugins
	// guards are those of Result.
	guards []Guard
	// warnings are [Result.Warnings].
	warnings resource.Problems
	// policies are objects that are not converted, by the kind and name of those that they apply to.
	policies map[[2]string][]*manifest
	// attached are APISIX's policies by their targets, the oldest first.
	attached map[policyTarget][]*manifest
	// globalProxy is the GatewayProxy of all routes. Without one, unnamedProxies are those that nothing names.
	globalProxy    *manifest
	unnamedProxies []*manifest
}

// sharedPlugins are what a plugin for all services has become.
type sharedPlugins struct {
	plugins
	from *value
}

// kubeService is the service of one Ingress, HTTPRoute or ApisixRoute in the making.
type kubeService struct {
	*musterv1.Service
	from     *value
	routes   []*kubeRoute
	repeated bool
	// age orders it among the others, the oldest first.
	age string
	// shared are the plugins of its GatewayProxies.
	shared []sharedPlugins
}

type kubeRoute struct {
	*musterv1.Route
	from *value
	// httpsOnly says that all listeners of the route are for HTTPS.
	httpsOnly bool
	// fallback says that it takes what no other route of its host matches.
	fallback bool
	// literal is the path of an Ingress that is matched literally, though it is a valid regular expression.
	literal string
	// config are the plugins of its plugin config.
	config plugins
}

// own returns a plugin that replaces that of the route's service, nil if there is none.
func (r *kubeRoute) own(plugin string) *structpb.Struct {
	return cmp.Or(r.Plugins[plugin], r.config[plugin])
}

// variant returns a copy of a route, with a word added to its name.
func (r *kubeRoute) variant(word string) *kubeRoute {
	v := &kubeRoute{from: r.from, Route: proto.CloneOf(r.Route)}
	if v.Name += " " + word; v.Plugins == nil {
		v.Plugins = plugins{}
	}
	return v
}

func newKubernetes(c *converter, live *Cluster) *kubernetes {
	if live != nil {
		c.namespaceOf = live.namespaceOf
	}
	return &kubernetes{
		converter: c, live: live, byName: map[[3]string]*manifest{}, gateways: map[string]*gateway{}, policies: map[[2]string][]*manifest{},
		hosts: map[string]Host{}, paths: map[string]*ingressPath{}, complete: map[string]bool{}, annotatedClasses: map[string]bool{},
		apisixClasses: map[string]bool{}, attached: map[policyTarget][]*manifest{}, claimed: map[[2]string][]ingressClaim{},
		streams: map[*musterv1.StreamRoute]*value{}, closedScopes: map[scope]bool{},
	}
}

// warn is left for a difference that leaves an object valid. In a cluster a note would close an HTTPRoute's rule, and
// make an ApisixRoute's status false.
func (k *kubernetes) warn(v *value, message, hint string) {
	if k.live == nil {
		k.left(v, message, hint)
		return
	}
	p := v.place()
	p.Code, p.Message, p.Warning = resource.CodeUnsupported, message, true
	k.warnings = append(k.warnings, p)
}

// warnOnly calls convert, which converts something that guards nothing, and treats its notes as warn does.
func (k *kubernetes) warnOnly(convert func()) {
	before := len(k.problems)
	convert()
	if k.live == nil {
		return
	}
	for _, p := range k.problems[before:] {
		k.warn(k.noted[p], p.Message, p.Hint)
		delete(k.noted, p)
	}
	k.problems = k.problems[:before]
}

func readKubernetes(c *converter, documents []*value) { newKubernetes(c, nil).read(documents) }

func (k *kubernetes) read(documents []*value) {
	for _, d := range documents {
		k.gather(d, "", "")
	}
	var ingresses, skipped []*manifest
	ingress := func(m *manifest) { ingresses = append(ingresses, m) }
	later := func(*manifest) {} // read for the routes that name it
	readers := map[string]func(*manifest){
		"extensions/Ingress":                     ingress,
		"networking.k8s.io/Ingress":              ingress,
		"gateway.networking.k8s.io/Gateway":      later,
		"gateway.networking.k8s.io/GRPCRoute":    k.httpRoute,
		"gateway.networking.k8s.io/HTTPRoute":    k.httpRoute,
		"apisix.apache.org/ApisixConsumer":       k.apisixConsumer,
		"apisix.apache.org/Consumer":             k.apisixConsumer,
		"apisix.apache.org/ApisixGlobalRule":     k.apisixGlobalRule,
		"apisix.apache.org/ApisixPluginConfig":   k.apisixPluginConfig,
		"apisix.apache.org/ApisixRoute":          k.apisixRoute,
		"apisix.apache.org/ApisixTls":            k.apisixTLS,
		"apisix.apache.org/ApisixUpstream":       later,
		"apisix.apache.org/PluginConfig":         later,
		"apisix.apache.org/GatewayProxy":         k.gatewayProxy,
		"apisix.apache.org/HTTPRoutePolicy":      k.checkRoutePolicy,
		"apisix.apache.org/BackendTrafficPolicy": func(m *manifest) { k.backendPolicy(m) },
	}
	var known []*manifest
	for _, m := range k.manifests {
		if readers[m.group+"/"+m.kind] != nil {
			known = append(known, m)
		} else if k.other(m) {
			skipped = append(skipped, m)
		}
	}
	k.separateClasses(known)
	k.indexPolicies(known)
	k.indexProxies()
	for _, m := range known {
		if m.kind != "Ingress" { // whose annotations are read first
			m.refusals = append(m.refusals, k.review(m)...)
		}
		m.refusals = append(m.refusals, m.unknownBesideSpec()...)
		if m.kind == "Gateway" {
			k.gateway(m)
		}
	}
	known = k.separateObjects(known)
	for _, m := range known {
		k.current = m.value
		readers[m.group+"/"+m.kind](m)
	}
	k.ingresses(ingresses)
	k.current = nil
	k.serveGateways(known)
	if k.live == nil { // else the caller does, who has the routes of all namespaces
		k.closeUnverified()
	}
	k.redirectToHTTPS()
	for _, s := range k.services {
		k.write(s)
	}
	if k.live == nil {
		k.settleVerification()
	}
	for _, m := range skipped {
		if !m.applied {
			k.left(m.value, notConverted(m.kind), "")
		}
	}
	for _, m := range known {
		if (m.kind == backendPolicyKind || m.kind == routePolicyKind) && !m.applied && k.live == nil {
			k.left(m.value, "is skipped: it applies to no Ingress, HTTPRoute or GRPCRoute in the files", "pass all manifests to muster convert at once")
		}
	}
	k.writeCertificates()
}

func notConverted(kind string) string {
	return "is skipped: objects of the kind " + kind + " are not converted"
}

// gather adds an object, or those of a list, which need not say what they are.
func (k *kubernetes) gather(v *value, version, kind string) {
	version, kind = cmp.Or(v.get("apiVersion").text(), version), cmp.Or(v.get("kind").text(), kind)
	if of, isList := strings.CutSuffix(kind, "List"); isList && v.has("items") {
		v.get("metadata").plain()
		for _, item := range v.get("items").items() {
			k.gather(item, version, of)
		}
		return
	}
	group, _, _ := strings.Cut(version, "/")
	m := &manifest{
		value: v, group: group, kind: kind,
		namespace: cmp.Or(v.get("metadata", "namespace").text(), "default"), name: v.get("metadata", "name").text(),
	}
	m.correctKind()
	k.apart(v)
	key := [3]string{m.kind, m.namespace, m.name}
	if first := k.byName[key]; first != nil && first.group == m.group && m.name != "" {
		k.repeat(first, m)
		return
	}
	k.manifests, k.byName[key] = append(k.manifests, m), m
}

// find returns an object by its name, nil when it is not in the files.
func (k *kubernetes) find(kind, namespace, name string) *manifest {
	m := k.byName[[3]string{kind, namespace, name}]
	if m == nil && k.live != nil {
		m = k.fetch(kind, namespace, name)
	}
	if m != nil {
		k.uses(k.current, m.value)
	}
	return m
}

// class returns an IngressClass, or for "" the default one; nil when it is not in the files.
func (k *kubernetes) class(name string) *manifest {
	if name == "" {
		return k.defaultClass
	}
	return k.byName[[3]string{"IngressClass", "default", name}]
}

// secret returns an entry of a Secret.
func (k *kubernetes) secret(namespace, name string, keys ...string) string {
	return k.find("Secret", namespace, name).firstEntry(keys...)
}

// firstEntry returns the first of the entries that has a value. m may be nil.
func (m *manifest) firstEntry(keys ...string) string {
	if m == nil {
		return ""
	}
	for _, key := range keys {
		if text := m.entry(key); text != "" {
			return text
		}
	}
	return ""
}

// entry returns an entry of a Secret or ConfigMap.
func (m *manifest) entry(key string) string {
	text := m.get("data", key).text()
	if m.kind == "Secret" {
		decoded, _ := base64.StdEncoding.DecodeString(text)
		text = string(decoded)
	}
	return cmp.Or(m.get("stringData", key).text(), text)
}

// begin returns the service of an object, without routes yet.
func (k *kubernetes) begin(m *manifest) *kubeService {
	name := m.name
	if m.namespace != "default" {
		name = m.namespace + "-" + name
	}
	if k.live != nil {
		name = m.file
	}
	s := &kubeService{from: m.value, repeated: m.repeated, age: cmp.Or(m.created(), "not yet"), Service: &musterv1.Service{Name: name, Plugins: plugins{}}}
	for _, label := range m.get("metadata", "labels").members() {
		if !strings.Contains(label.name, "/") { // those of tools have a prefix
			if s.Labels == nil {
				s.Labels = map[string]string{}
			}
			s.Labels[label.name] = label.text()
		}
	}
	k.refuse(s.GetPlugins(), resource.WhereService, slices.Concat(m.refusals, k.policiesFor(m.kind, m.name), k.policiesFor("", ""), k.inherited))
	k.services = append(k.services, s)
	return s
}

// node returns the address of a port of a Service, by its number or name; nil if that is not
// known. The route stays: a wider one might take its requests, and have no guard.
func (k *kubernetes) node(namespace, name string, port, from *value) *musterv1.Node {
	if k.live != nil {
		return k.liveNode(namespace, name, port, from)
	}
	number, _ := port.asNumber()
	node := &musterv1.Node{Host: name + "." + namespace + ".svc.cluster.local", Port: int32(number)}
	m := k.find("Service", namespace, name)
	if p := k.servicePort(namespace, name, port); p != nil {
		node.Port = int32(p.get("port").number(0))
		if target, _ := p.get("targetPort").asNumber(); target != 0 && m.field("spec", "clusterIP").text() == "None" {
			node.Port = int32(target) // a Service without an address leads to the pods themselves
		}
	}
	if external := m.field("spec", "externalName").text(); external != "" {
		node.Host = external
	}
	if node.GetPort() == 0 {
		k.left(cmp.Or(port, from), "the port of the Service "+name+" is unknown: its requests get 503", "pass the Service to muster convert too, or use the port number")
		return nil
	}
	return node
}

// servicePort returns a port of a Service by its number or name, nil if that is not known.
func (k *kubernetes) servicePort(namespace, name string, port *value) (found *value) {
	ports := k.find("Service", namespace, name).field("spec", "ports").items()
	for _, p := range ports {
		named := port == nil && len(ports) == 1 || port != nil && (p.get("name").text() == port.text() || p.get("port").text() == port.text())
		if named && (found == nil || cmp.Or(p.get("protocol").text(), "TCP") == "TCP") {
			found = p
		}
	}
	return found
}

// field is get for an object that may be missing.
func (m *manifest) field(names ...string) *value {
	if m == nil {
		return nil
	}
	return m.get(names...)
}

// weighted returns the nodes that are not nil, with their shares. A node without a weight has the usual
// one when others have their own. Equal nodes add their weights.
func weighted(nodes []*musterv1.Node, weights []*value, usual float64) (all []*musterv1.Node) {
	given := len(nodes) > 1 && slices.ContainsFunc(weights, func(v *value) bool { return v != nil })
	for i, n := range nodes {
		given = given || n != nil && slices.ContainsFunc(nodes[:i], func(other *musterv1.Node) bool { return sameAddress(other, n) })
	}
	for i, n := range nodes {
		if n == nil {
			continue
		}
		if given {
			n.Weight = proto.Int32(int32(weights[i].number(usual)))
		}
		if at := slices.IndexFunc(all, func(other *musterv1.Node) bool { return sameAddress(other, n) }); at < 0 {
			all = append(all, n)
		} else {
			all[at].Weight = proto.Int32(all[at].GetWeight() + n.GetWeight())
		}
	}
	return all
}

func sameAddress(a, b *musterv1.Node) bool {
	return a.GetHost() == b.GetHost() && a.GetPort() == b.GetPort()
}

// write adds a service. What all its routes have in common stands in it.
func (k *kubernetes) write(s *kubeService) {
	if len(s.routes) == 0 {
		return
	}
	first := s.routes[0]
	s.Hosts = first.Hosts
	for _, r := range s.routes {
		if !slices.Equal(r.Hosts, s.Hosts) {
			s.Hosts = nil
		}
		if s.Upstream == nil && r.Upstream != nil {
			s.Upstream = r.Upstream
		}
	}
	for _, shared := range slices.Concat(k.everywhere, s.shared) {
		k.share(s, shared)
	}
	for _, v := range k.global {
		k.uses(s.from, v)
	}
	if len(s.GetPlugins()) == 0 {
		s.Plugins = nil
	}
	position := len(k.resources)
	k.service(s.Service, s.from)
	for _, r := range s.routes {
		if len(s.Hosts) > 0 {
			r.Hosts = nil
		}
		if proto.Equal(r.Upstream, s.Upstream) {
			r.Upstream = nil
		}
		if len(r.GetPlugins()) == 0 {
			r.Plugins = nil
		}
		if s.repeated && !r.fallback {
			resource.SetRoutePriority(r.Route, precedence.Above(resource.RoutePriority(r.Route)))
		}
		// The variants of an Ingress's path, such as its canary's, have more conditions.
		if k.ranks[r.Route] = s.age + fmt.Sprintf(" %09d ", position); s.from.peek("kind").content() == "Ingress" {
			k.ranks[r.Route] += byConditions(r.Route)
		} else if r.fallback {
			k.ranks[r.Route] = "~" + k.ranks[r.Route]
		}
		k.route(s.Service, r.Route, r.from)
	}
}
