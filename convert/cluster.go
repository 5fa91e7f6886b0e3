package convert

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Cluster converts the objects of one namespace of a running Kubernetes cluster.
type Cluster struct {
	Namespace string
	// Plugins are those that objects may have.
	Plugins resource.PluginSet
	// Find returns an object of the namespace as JSON, nil if there is none.
	Find func(kind, name string) []byte
	// Omitted, if not nil, returns the name of an entry that Find leaves out of a ConfigMap because it is too long
	// for a header or has several lines, "" if there is none.
	Omitted func(configMap string) string
	// Node returns what stands for a port of a Service, by number or name. With nil the backend or
	// mirror is left out; an error is reported as a problem.
	Node func(namespace, name, port string) (*musterv1.Node, error)
	// Host returns the settings of a host: what [Cluster.Hosts] returns for its Ingresses, merged. With it,
	// Ingresses can be converted one at a time. If it is nil, those of the converted Ingresses apply.
	Host func(name string) Host
	// DefaultCertificate, if not nil, has the Cert and Key for hosts of Ingresses that need a certificate
	// and have none.
	DefaultCertificate *musterv1.Ssl
	// Policies, if not nil, returns the names of APISIX's policies of a kind for an object of the namespace, the
	// oldest first. Find returns them.
	Policies func(kind, targetKind, targetName string) []string
	// Class is the name of the objects' IngressClass, and Proxy the GatewayProxy of that or of their Gateway, if any.
	Class string
	Proxy File
	// Inherited close the Ingresses that they guarded.
	Inherited []ClassGuard
}

// ClassGuard is an access control that another controller applied to all Ingresses of a class.
type ClassGuard struct {
	// Name is one that [ClassGuards] returned. Problems have the File and end with the Reason.
	Name, File, Reason string
}

// ClassGuards returns the names of the access controls in the ConfigMap of ingress-nginx, or in a global KongClusterPlugin.
func ClassGuards(file File) (names []string) {
	k := newKubernetes(newConverter(nil), &Cluster{})
	k.gather(k.parse(file), "", "")
	for _, m := range k.manifests {
		if m.kind == "ConfigMap" {
			k.nginxConfigMap(m)
		} else if mayRestrict(m) {
			names = append(names, m.kind)
		}
	}
	for _, setting := range k.nginxSettings {
		names = append(names, setting.name)
	}
	return names
}

// ForAPISIX reports whether the paths of an Ingress with these annotations match as with APISIX's controller.
func (c Cluster) ForAPISIX(annotations map[string]string) bool {
	return c.forAPISIX(slices.ContainsFunc(slices.Collect(maps.Keys(annotations)), func(name string) bool { return isAnnotationOf(nginxDomain, name) }))
}

func (c Cluster) forAPISIX(hasNginxAnnotations bool) bool {
	return strings.Contains(c.Class, "apisix") || (c.Proxy.Data != nil && !hasNginxAnnotations)
}

// Hosts returns what an Ingress asks of the hosts of its rules; "" is that of a rule without a host. It
// reads no other object, and returns nil for canaries and other kinds.
func (c Cluster) Hosts(file File) map[string]Host {
	k := newKubernetes(newConverter(c.Plugins), &c)
	if k.gather(k.parse(file), "", ""); len(k.manifests) == 0 || k.manifests[0].kind != "Ingress" {
		return nil
	}
	return k.newIngress(k.manifests[0]).claims()
}

// Annotations reports those of an object of a kind other than Ingress that are meant for a gateway, and
// whether one of them may restrict access. The routes that use the object must then be closed.
func (c Cluster) Annotations(kind string, annotations map[string]string) (closes bool, problems resource.Problems) {
	for _, name := range slices.Sorted(maps.Keys(annotations)) {
		if t, reason := treatmentOf(kind, name, annotations[name]); t >= reported {
			closes = closes || t >= closing
			problems = append(problems, resource.Problem{Path: below("metadata.annotations", name), Code: resource.CodeUnsupported, Message: "is skipped: " + reason})
		}
	}
	return closes, problems
}

// Guard is a plugin that keeps callers out of all routes, and that a global rule cannot have.
type Guard struct {
	File, Plugin string
	// Config is nil if routes cannot have it either: they must be closed.
	Config *structpb.Struct
}

// Objects converts Ingresses and APISIX's kinds. Each file is one object, and names its service. A canary
// must come with its main Ingress. Routes with a negative priority take what no path of their host matches.
// A node of an Ingress with the weight 0 is to serve while the others have no endpoints.
func (c Cluster) Objects(files []File) *Result {
	k := newKubernetes(newConverter(c.Plugins), &c)
	for _, g := range c.Inherited {
		if r := (refusal{g.Name, g.Reason, &value{file: g.File}}); IsNginxGuard(g.Name) {
			k.nginxSettings = append(k.nginxSettings, r)
		} else {
			k.inherited = append(k.inherited, r)
		}
	}
	var documents []*value
	for _, file := range files {
		if document := k.parse(file); document != nil {
			documents = append(documents, document)
		}
	}
	k.read(documents)
	k.reportUnread(documents)
	result := k.liveResult()
	result.Guards, result.Unverified, result.Warnings = k.guards, k.unverified(), k.warnings
	for _, p := range result.Problems {
		if p.Warning = strings.HasSuffix(p.Message, noRegistries); p.Warning { // for an Event: APISIX's kinds get problems only in their status
			result.Warnings = append(result.Warnings, p)
		}
	}
	return result
}

// Listener is where the requests of a rule arrive, as clients see it.
type Listener struct {
	Scheme string
	Port   int32
}

// Rule is what the matches and filters of a rule of an HTTPRoute or GRPCRoute become.
type Rule struct {
	// Routes are one for each match, without id, hosts and upstream.
	Routes []*musterv1.Route
	// Headers and ResponseHeaders are those of traffic-split, by the index of the backend whose filter changes them.
	Headers, ResponseHeaders map[int]any
	// Problems keep the rule from being served, and Warnings do not.
	Problems, Warnings resource.Problems
}

// Rule converts a rule, in JSON, of a route of a kind.
func (c Cluster) Rule(kind string, data []byte, at Listener) Rule {
	k := newKubernetes(newConverter(c.Plugins), &c)
	rule, m := k.parse(File{Data: data}), &manifest{kind: kind, namespace: c.Namespace}
	out := Rule{Headers: map[int]any{}, ResponseHeaders: map[int]any{}}
	matches := rule.get("matches").items()
	if len(matches) == 0 {
		matches = []*value{nil}
	}
	for _, match := range matches {
		r := &kubeRoute{Route: &musterv1.Route{Plugins: plugins{}, Priority: matchPriority(match)}}
		k.filters(r, m, rule.get("filters"), k.match(r.Route, match), at)
		out.Routes = append(out.Routes, r.Route)
		for _, header := range match.get("headers").items() {
			if strings.Contains(header.get("name").text(), "_") {
				k.left(header, "routes cannot match a header with an underscore in its name", "")
			}
		}
	}
	for i, ref := range rule.get("backendRefs").items() {
		fields, refusals := k.backendFilters(ref)
		for _, r := range refusals {
			k.left(r.from, r.reason, "")
		}
		if headers := fields[requestHeadersField]; headers != nil {
			out.Headers[i] = headers
		}
		if headers := fields[responseHeadersField]; headers != nil {
			out.ResponseHeaders[i] = headers
		}
	}
	rule.unread(func(v *value) { // the caller knows which fields there are, but not their values
		if v.invalid() {
			k.left(v, "it must be "+v.expected, "")
		}
	})
	out.Problems, out.Warnings = k.liveResult().Problems, k.warnings
	return out
}

// Backend returns the settings, without nodes, with which a route of a kind reaches a port of a Service of the
// namespace: those of its BackendTrafficPolicy or its appProtocol.
func (c Cluster) Backend(kind, service, portName, appProtocol string) *musterv1.Upstream {
	return newKubernetes(newConverter(c.Plugins), &c).routeBackend(kind, c.Namespace, service, portName, appProtocol)
}

// Extend gives a route of a rule what the HTTPRoutePolicies of its object and the GatewayProxy ask for. The route
// must have its hosts and plugins. It reports whether it must be closed, and what was not applied.
func (c Cluster) Extend(r *musterv1.Route, kind, name, rule string) (closes bool, problems resource.Problems) {
	k, from := newKubernetes(newConverter(c.Plugins), &c), &value{}
	route := &kubeRoute{Route: r, from: from}
	s := &kubeService{Service: &musterv1.Service{Plugins: plugins{}}, from: from, routes: []*kubeRoute{route}}
	k.applyRulePolicies(route, &manifest{kind: kind, namespace: c.Namespace, name: name}, rule)
	k.useProxy(s, nil)
	for _, shared := range s.shared {
		k.share(s, shared)
	}
	for plugin, config := range s.GetPlugins() {
		r.Plugins[plugin] = cmp.Or(r.Plugins[plugin], config)
	}
	return closed.Is(s.GetPlugins()) || closed.Is(r.GetPlugins()), slices.DeleteFunc(k.liveResult().Problems, func(p resource.Problem) bool { return p.File != "" })
}

// matchPriority orders the matches of one path as the Gateway API does: exact
// before prefix, then with a method, then by the number of headers, then of query parameters.
func matchPriority(match *value) *int32 {
	n := 100*len(match.get("headers").items()) + len(match.get("queryParams").items())
	if match.has("method") {
		n += 10_000
	}
	n += map[string]int{"Exact": 200_000, "RegularExpression": 100_000}[match.get("path", "type").text()]
	if n == 0 {
		return nil
	}
	return proto.Int32(int32(n))
}

// parse returns the first document of a text, nil if it has none.
func (k *kubernetes) parse(file File) *value {
	documents, problems := resource.Decoder{}.Documents(file.Name, file.Data)
	if k.problems = append(k.problems, problems...); len(documents) == 0 {
		return nil
	}
	return newValue(file.Name, "", documents[0])
}

// namespaceOf returns the namespace of the object that has a value. Only a GatewayProxy can be in another than the converted one.
func (c Cluster) namespaceOf(v *value) string {
	if v == nil || c.Proxy.Name == "" || v.file != c.Proxy.Name {
		return c.Namespace
	}
	for v.parent != nil {
		v = v.parent
	}
	return cmp.Or(v.peek("metadata").peek("namespace").text(), c.Namespace)
}

// fetch reads an object that another one names. Those of other namespaces stay unknown.
func (k *kubernetes) fetch(kind, namespace, name string) *manifest {
	if namespace != k.live.Namespace {
		return nil
	}
	data := k.live.Find(kind, name)
	if data == nil {
		return nil
	}
	v := k.parse(File{Name: kind + "/" + namespace + "/" + name, Data: data})
	group, _, _ := strings.Cut(v.get("apiVersion").text(), "/")
	m := &manifest{value: v, group: group, kind: kind, namespace: namespace, name: name}
	k.byName[[3]string{kind, namespace, name}] = m
	return m
}

func (k *kubernetes) liveNode(namespace, name string, port, from *value) *musterv1.Node {
	node, err := k.live.Node(namespace, name, port.text())
	if err != nil {
		k.left(cmp.Or(port, from), err.Error(), "")
	}
	return node
}

// liveResult is result with problems that do not speak of files and of muster convert.
func (k *kubernetes) liveResult() *Result {
	for i, p := range k.problems {
		k.problems[i].Message, k.problems[i].Hint = strings.ReplaceAll(p.Message, "in the files", "in the namespace"), ""
	}
	return k.result()
}
