package convert

import (
	"cmp"
	"encoding/base64"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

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
	// closes says that a service answers 503 without it.
	closes bool
}

// kubernetes holds all manifests: objects with routes name others.
type kubernetes struct {
	*converter
	// live is the cluster that the objects are in, nil for files.
	live      *Cluster
	manifests []*manifest
	byName    map[[3]string]*manifest // by kind, namespace and name
	services  []*kubeService
	// certificates are in the order in which they were first named.
	certificates []*kubeCertificate
	// unserved are hosts that demand certificates of clients, and name no Secret.
	unserved []string
	// tls holds the hosts of Ingresses that have a certificate.
	tls      map[string]bool
	canaries []ingress
	plain    []plainHosts
	// everywhere are plugins for all requests that a global rule cannot have.
	everywhere []sharedPlugins
	// guards are those of Result.
	guards []Guard
	// lost are objects that keep callers out of the routes that they name.
	lost []*manifest
}

// sharedPlugins are what a plugin for all services has become.
type sharedPlugins struct {
	plugins
	from *value
}

// guardKind matches the kinds of other gateways that say who is let in.
var guardKind = regexp.MustCompile(`Auth|Security|JWT|OIDC`)

// guards says whether an object keeps callers out of a service's routes.
func (m *manifest) guards(s *kubeService) bool {
	targets := append(m.get("spec", "targetRefs").items(), m.get("spec", "targetRef").items()...)
	return slices.ContainsFunc(targets, func(ref *value) bool {
		kind, name := ref.get("kind").text(), ref.get("name").text()
		return kind == "Gateway" && isRoute(s.from) || kind == s.from.get("kind").text() && name == s.from.get("metadata", "name").text()
	})
}

// kubeService is the service of one Ingress, HTTPRoute or ApisixRoute in the making.
type kubeService struct {
	*musterv1.Service
	from   *value
	routes []*kubeRoute
}

type kubeRoute struct {
	*musterv1.Route
	from *value
	// at is the host and the path of an Ingress, by which its canaries find it.
	at string
}

func newKubernetes(c *converter, live *Cluster) *kubernetes {
	return &kubernetes{converter: c, live: live, tls: map[string]bool{}, byName: map[[3]string]*manifest{}}
}

func readKubernetes(c *converter, documents []*value) { newKubernetes(c, nil).read(documents) }

func (k *kubernetes) read(documents []*value) {
	for _, d := range documents {
		k.gather(d, "", "")
	}
	readers := map[string]func(*manifest){
		"extensions/Ingress":                   k.ingress,
		"networking.k8s.io/Ingress":            k.ingress,
		"gateway.networking.k8s.io/Gateway":    k.gateway,
		"gateway.networking.k8s.io/GRPCRoute":  k.httpRoute,
		"gateway.networking.k8s.io/HTTPRoute":  k.httpRoute,
		"apisix.apache.org/ApisixConsumer":     k.apisixConsumer,
		"apisix.apache.org/Consumer":           k.apisixConsumer,
		"apisix.apache.org/ApisixGlobalRule":   k.apisixGlobalRule,
		"apisix.apache.org/ApisixPluginConfig": k.apisixPluginConfig,
		"apisix.apache.org/ApisixRoute":        k.apisixRoute,
		"apisix.apache.org/ApisixTls":          k.apisixTLS,
		"apisix.apache.org/ApisixUpstream":     func(*manifest) {}, // read for the routes that name it
	}
	for _, m := range k.manifests {
		if m.kind == "Ingress" {
			for _, tls := range m.get("spec", "tls").items() {
				for _, host := range tls.get("hosts").texts() {
					k.tls[host] = true
				}
			}
		}
	}
	for _, m := range k.manifests {
		switch read := readers[m.group+"/"+m.kind]; {
		case read != nil:
			m.ignore("status")
			m.settled()
			read(m)
		case m.group == apisixGroup && m.kind == "PluginConfig": // read for the routes that name it
			m.settled()
		case strings.Contains(m.group, ".") && !strings.HasSuffix(m.group, ".k8s.io") || m.group == gatewayAPI && m.kind != "GatewayClass" && m.kind != "ReferenceGrant":
			if guardKind.MatchString(m.kind) {
				k.lost = append(k.lost, m)
			} else {
				k.left(m.value, notConverted(m.kind), "")
			}
			m.plain()
		default:
			m.plain() // Deployments and other objects that are no gateway's
		}
	}
	k.addCanaries()
	if k.live == nil { // else the caller does, who has the routes of all namespaces
		k.closeUnverified()
	}
	k.redirectToHTTPS()
	for _, s := range k.services {
		k.write(s)
	}
	for _, m := range k.lost {
		if !m.closes {
			k.left(m.value, notConverted(m.kind), "")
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
	if first := k.byName[[3]string{kind, m.namespace, m.name}]; first != nil && first.group == group {
		k.left(v, "is skipped: "+first.file+":"+strconv.Itoa(first.line)+" is the same "+kind, "pass only one environment's manifests to muster convert")
		v.plain()
		return
	}
	k.manifests = append(k.manifests, m)
	k.byName[[3]string{kind, m.namespace, m.name}] = m
}

// find returns an object by its name, nil when it is not in the files.
func (k *kubernetes) find(kind, namespace, name string) *manifest {
	m := k.byName[[3]string{kind, namespace, name}]
	if m == nil && k.live != nil {
		return k.fetch(kind, namespace, name)
	}
	return m
}

// secret returns an entry of a Secret or ConfigMap.
func (k *kubernetes) secret(namespace, name string, keys ...string) string {
	m := cmp.Or(k.find("Secret", namespace, name), k.find("ConfigMap", namespace, name))
	if m == nil {
		return ""
	}
	for _, key := range keys {
		if text := m.get("stringData", key).text(); text != "" {
			return text
		}
		text := m.get("data", key).text()
		if m.kind == "Secret" {
			decoded, _ := base64.StdEncoding.DecodeString(text)
			text = string(decoded)
		}
		if text != "" {
			return text
		}
	}
	return ""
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
	s := &kubeService{from: m.value, Service: &musterv1.Service{Name: name, Plugins: plugins{}}}
	for _, label := range m.get("metadata", "labels").members() {
		if !strings.Contains(label.name, "/") { // those of tools have a prefix
			if s.Labels == nil {
				s.Labels = map[string]string{}
			}
			s.Labels[label.name] = label.text()
		}
	}
	k.services = append(k.services, s)
	return s
}

// node returns the address of a port of a Service, by its number or name; nil if that is not
// known. The route stays: a wider one might take its requests, and have no guard.
func (k *kubernetes) node(namespace, name string, port, from *value) *musterv1.Node {
	if k.live != nil {
		return k.liveNode(namespace, name, port, from)
	}
	node := &musterv1.Node{Host: name + "." + namespace + ".svc.cluster.local", Port: int32(port.number(0))}
	m := k.find("Service", namespace, name)
	ports := m.field("spec", "ports").items()
	for _, p := range ports {
		if port == nil && len(ports) == 1 || port != nil && (p.get("name").text() == port.text() || p.get("port").text() == port.text()) {
			node.Port = int32(p.get("port").number(0))
			if target := int32(p.get("targetPort").number(0)); target != 0 && m.field("spec", "clusterIP").text() == "None" {
				node.Port = target // a Service without an address leads to the pods themselves
			}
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

// settled marks what says nothing about requests: metadata, but for an Ingress's annotations.
func (m *manifest) settled() {
	for _, field := range m.get("metadata").members() {
		annotations, _ := field.data.([]member)
		if m.kind != "Ingress" || field.name != "annotations" {
			field.plain()
		}
		for _, a := range annotations {
			a.read = m.kind != "Ingress" || !gatewayNote.MatchString(a.name)
		}
	}
}

// gatewayNote matches the annotations that are for gateways.
var gatewayNote = regexp.MustCompile(`^[^/]*(ingress|nginx|haproxy|traefik|konghq|apisix|contour|gke|google)[^/]*/`)

// field is get for an object that may be missing.
func (m *manifest) field(names ...string) *value {
	if m == nil {
		return nil
	}
	return m.get(names...)
}

// weighted returns an upstream of nodes with their shares, nil if there is none. A node
// without a weight has the usual one when others have their own.
func weighted(nodes []*musterv1.Node, weights []*value, usual float64) *musterv1.Upstream {
	if len(nodes) == 0 {
		return nil
	}
	up := &musterv1.Upstream{}
	given := len(nodes) > 1 && slices.ContainsFunc(weights, func(v *value) bool { return v != nil })
	for i, n := range nodes {
		if n == nil {
			continue
		}
		if given {
			n.Weight = proto.Int32(int32(weights[i].number(usual)))
		}
		up.Nodes = append(up.Nodes, n)
	}
	return up
}

// write adds a service. What all its routes have in common stands in it.
func (k *kubernetes) write(s *kubeService) {
	if len(s.routes) == 0 {
		return
	}
	k.splitWebSockets(s)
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
	for _, p := range k.everywhere {
		for name, config := range p.plugins {
			if own := s.Plugins[name]; own == nil {
				s.Plugins[name] = proto.CloneOf(config)
			} else if IsGuard(name) && !proto.Equal(own, config) {
				k.close(s.Plugins, resource.WhereService, name, s.Name+" has a different "+name, p.from)
			}
		}
	}
	for _, m := range k.lost {
		if m.guards(s) {
			m.closes = true
			k.close(s.GetPlugins(), resource.WhereService, m.kind, "objects of this kind are not converted", m.value)
		}
	}
	if len(s.GetPlugins()) == 0 {
		s.Plugins = nil
	}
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
		k.route(s.Service, r.Route, r.from)
	}
}

// splitWebSockets gives WebSockets routes of their own where a service limits bodies: the limit waits
// for the end of a request, which they have not.
func (k *kubernetes) splitWebSockets(s *kubeService) {
	if !s.GetEnableWebsocket() || s.GetPlugins()["client-control"] == nil {
		return
	}
	s.EnableWebsocket = nil
	for _, of := range s.routes {
		r := &kubeRoute{from: of.from, Route: proto.CloneOf(of.Route)}
		r.Name, r.Methods, r.EnableWebsocket = r.Name+" websocket", []string{"GET"}, proto.Bool(true)
		r.Vars = listOf(append(r.GetVars().AsSlice(), []any{"http_upgrade", "~*", "^websocket$"}))
		if r.Plugins == nil {
			r.Plugins = plugins{}
		}
		k.add(r.GetPlugins(), resource.WhereRoute, "client-control", map[string]any{"max_body_size": 0.0}, of.from)
		s.routes = append(s.routes, r)
	}
}

// kubeCertificate is a certificate with what it is served for.
type kubeCertificate struct {
	// secret and ca name Secrets, as namespace/name.
	secret, ca string
	depth      *int32
	hosts      []string
	from       *value
}

// serve has a certificate served for hosts; with ca, clients must show one of its own.
func (k *kubernetes) serve(c kubeCertificate) {
	i := slices.IndexFunc(k.certificates, func(known *kubeCertificate) bool { return known.secret == c.secret && known.ca == c.ca })
	if i < 0 {
		k.certificates = append(k.certificates, &c)
		return
	}
	for _, host := range c.hosts {
		if known := k.certificates[i]; !slices.Contains(known.hosts, host) {
			known.hosts = append(known.hosts, host)
		}
	}
}

// demands says whether clients of a host must show a certificate.
func (k *kubernetes) demands(host string) bool {
	return slices.ContainsFunc(k.certificates, func(c *kubeCertificate) bool { return c.ca != "" && slices.Contains(c.hosts, host) })
}

// missing returns the name of the first Secret that a certificate needs and the files lack.
func (k *kubernetes) missing(c kubeCertificate) string {
	namespace, name, _ := strings.Cut(c.secret, "/")
	if k.secret(namespace, name, "tls.crt", "cert") == "" || k.secret(namespace, name, "tls.key", "key") == "" {
		return name
	}
	if namespace, name, _ = strings.Cut(c.ca, "/"); c.ca != "" && k.secret(namespace, name, "ca.crt", "cert") == "" {
		return name
	}
	return ""
}

func (k *kubernetes) writeCertificates() {
	for _, c := range k.certificates {
		if c.ca == "" { // where one Ingress demands certificates of clients, its host does
			c.hosts = slices.DeleteFunc(c.hosts, k.demands)
		}
		if len(c.hosts) == 0 {
			continue
		}
		if name := k.missing(*c); name != "" {
			what := "the certificate for " + strings.Join(c.hosts, ", ")
			if c.ca != "" {
				what += ", which requires client certificates,"
			}
			k.left(c.from, what+" is skipped: the Secret "+name+" is not in the files", "pass the Secret to muster convert too")
			continue
		}
		namespace, name, _ := strings.Cut(c.secret, "/")
		ssl := &musterv1.Ssl{Snis: c.hosts, Cert: k.secret(namespace, name, "tls.crt", "cert"), Key: k.secret(namespace, name, "tls.key", "key")}
		if c.ca != "" {
			namespace, name, _ = strings.Cut(c.ca, "/")
			ssl.Client = &musterv1.SslClient{Ca: k.secret(namespace, name, "ca.crt", "cert"), Depth: c.depth}
		}
		ssl.Id = resource.GeneratedID(strings.Join(ssl.GetSnis(), ","))
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}, c.from)
	}
}
