package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// apisixWeight is that of a backend or node without one.
const apisixWeight = 100

// weightedUpstream is a backend with its share of a rule's requests.
type weightedUpstream struct {
	*musterv1.Upstream
	name   string
	weight *value
	// fields are further ones of its entry in traffic-split.
	fields map[string]any
}

// merge returns one upstream for backends that differ only in their one node, else nil.
func merge(backends []weightedUpstream) *musterv1.Upstream {
	var up *musterv1.Upstream
	var nodes []*musterv1.Node
	var weights []*value
	for _, b := range backends {
		settings := proto.CloneOf(b.Upstream)
		if len(settings.Nodes) != 1 || len(b.fields) > 0 {
			return nil
		}
		nodes, weights, settings.Nodes = append(nodes, settings.Nodes[0]), append(weights, b.weight), nil
		if up = cmp.Or(up, settings); !proto.Equal(up, settings) {
			return nil
		}
	}
	if up != nil {
		up.Nodes = weighted(nodes, weights, 1)
	}
	return up
}

// splitTraffic returns the first backend with a weight above 0, and the traffic-split that gives the others their
// shares, if there are any or a backend has fields. The others become named upstreams of the service.
func (s *kubeService) splitTraffic(backends []weightedUpstream, usualWeight float64) (first *musterv1.Upstream, config map[string]any) {
	var shares []any
	hasFields := false
	for _, b := range backends {
		weight := b.weight.number(usualWeight)
		if weight <= 0 {
			continue
		}
		share := map[string]any{"weight": weight}
		maps.Copy(share, b.fields)
		shares, hasFields = append(shares, share), hasFields || len(b.fields) > 0
		if first == nil {
			first = b.Upstream
			continue
		}
		b.Id, b.Name = "backend-"+strconv.Itoa(len(s.Upstreams)+1), b.name
		share["upstream_id"], s.Upstreams = b.Id, append(s.Upstreams, b.Upstream)
	}
	if len(shares) < 2 && !hasFields {
		return cmp.Or(first, &musterv1.Upstream{}), nil
	}
	return first, map[string]any{"rules": []any{map[string]any{"weighted_upstreams": shares}}}
}

// apisixBackends gives a route the Services and external ApisixUpstreams of its rule. It reports whether the
// rule has all that it names.
func (k *kubernetes) apisixBackends(s *kubeService, r *kubeRoute, m *manifest, rule *value) bool {
	var backends []weightedUpstream
	named := slices.Concat(rule.get("backends").items(), rule.get("backend").items())
	for _, b := range named {
		up, appProtocol, refusals := k.apisixService(m, b)
		k.refuse(r.GetPlugins(), resource.WhereRoute, refusals)
		if isWebSocket(appProtocol) && rule.get("websocket") == nil {
			r.EnableWebsocket = proto.Bool(true)
		}
		if weight := b.get("weight"); len(up.Nodes) > 0 {
			backends = append(backends, weightedUpstream{up, b.get("serviceName").text(), weight, nil})
		}
	}
	for _, u := range rule.get("upstreams").items() {
		external, weight := k.find("ApisixUpstream", m.namespace, u.get("name").text()), u.get("weight")
		if external == nil {
			k.left(rule, "responds with 503: its ApisixUpstream "+u.get("name").text()+" is not in the files", "pass all manifests to muster convert at once")
			return false
		}
		backends = append(backends, weightedUpstream{k.externalUpstream(external), external.name, weight, nil})
	}
	if len(named) == 0 && !slices.ContainsFunc(backends, func(b weightedUpstream) bool { return hasNodes(b.Upstream) }) {
		k.left(rule, "responds with 503: it has no backend", "")
		return false
	}
	for _, b := range backends {
		b.weight.number(0)
		if r.Timeout != nil && len(backends) > 1 { // the route's connect timeout holds only for its own upstream
			b.Timeout = proto.CloneOf(r.Timeout)
		}
	}
	switch {
	case len(backends) == 0:
		r.Upstream = &musterv1.Upstream{}
	case len(backends) == 1 || r.own("traffic-split") != nil: // which replaces the weights in APISIX too
		r.Upstream = backends[0].Upstream
	default:
		var config map[string]any
		if r.Upstream, config = s.splitTraffic(backends, apisixWeight); config != nil {
			k.add(r.GetPlugins(), resource.WhereRoute, "traffic-split", config, rule)
		}
	}
	return true
}

// apisixService returns the upstream for a backend of an ApisixRoute, the appProtocol of its port, and what
// closes the routes to it.
func (k *kubernetes) apisixService(m *manifest, b *value) (up *musterv1.Upstream, appProtocol string, refusals []refusal) {
	b.ignore("resolveGranularity")
	namespace, name := cmp.Or(b.get("namespace").text(), m.namespace), b.get("serviceName").text()
	port, options := k.servicePort(namespace, name, b.get("servicePort")), k.find("ApisixUpstream", namespace, name)
	appProtocol, refusals = port.get("appProtocol").text(), k.serviceRefusals(namespace, name, b)
	up = (&musterv1.Upstream{Scheme: schemeOf(appProtocol)})
	if options != nil {
		up = k.apisixUpstream(options, cmp.Or(port.get("port"), b.get("servicePort")).text())
		k.skipDiscovery(options.get("spec", "discovery"), "it does not apply to a Service in backends; name the ApisixUpstream in the rule's upstreams")
	}
	if node := k.node(namespace, name, b.get("servicePort"), b); node != nil {
		up.Nodes = []*musterv1.Node{node}
	}
	if subset := b.get("subset"); subset.text() != "" && b.get("weight").text() != "0" {
		refusals = append(refusals, refusal{"subset", "pods cannot be selected by their labels; give the subset a Service of its own", subset})
	}
	return up, appProtocol, refusals
}

// schemeOf returns the scheme for the appProtocol of a Service's port, "" for HTTP.
func schemeOf(appProtocol string) string {
	if appProtocol == "https" || appProtocol == "kubernetes.io/wss" {
		return "https"
	}
	return ""
}

func isWebSocket(appProtocol string) bool {
	return appProtocol == "kubernetes.io/ws" || appProtocol == "kubernetes.io/wss"
}

// externalUpstream returns an ApisixUpstream with its externalNodes or its discovery.
func (k *kubernetes) externalUpstream(m *manifest) *musterv1.Upstream {
	up := k.apisixUpstream(m, "")
	var nodes []*musterv1.Node
	var weights []*value
	for _, n := range m.get("spec", "externalNodes").items() {
		node := &musterv1.Node{Host: n.get("name").text(), Port: int32(n.get("port").number(0))}
		if n.get("type").text() == "Service" {
			port := n.get("port")
			if port == nil && k.find("Service", m.namespace, node.Host).field("spec", "externalName") != nil {
				port = &value{data: "80"}
				if up.Scheme == "https" || up.Scheme == "grpcs" {
					port.data = "443"
				}
			}
			node = k.node(m.namespace, node.Host, port, n)
		}
		nodes, weights = append(nodes, node), append(weights, n.get("weight"))
	}
	up.Nodes = weighted(nodes, weights, apisixWeight)
	return k.withDiscovery(up, m.get("spec", "discovery"))
}

// apisixNames are the fields of ApisixUpstream that API7 calls otherwise than by their
// words with underscores between them.
var apisixNames = map[string]string{
	"healthCheck": "checks", "httpCodes": "http_statuses", "requestHeaders": "req_headers", "strictTLS": "https_verify_certificate",
}

var capital = regexp.MustCompile(`[A-Z]`)

func apisixName(field string) string {
	return cmp.Or(apisixNames[field], capital.ReplaceAllStringFunc(field, func(c string) string { return "_" + strings.ToLower(c) }))
}

// apisixShape returns a value of ApisixUpstream in API7's shape.
func apisixShape(v *value, name string) any {
	if _, isObject := v.data.([]member); isObject {
		object := map[string]any{}
		for _, m := range v.members() {
			if name == "unhealthy" && m.name == "timeout" { // it is a number of failures
				m.name = "timeouts"
			}
			object[apisixName(m.name)] = apisixShape(m.value, m.name)
		}
		return object
	}
	if slices.Contains([]string{"interval", "timeout", "connect", "send", "read"}, name) {
		return durationOf(v)
	}
	return v.plain()
}

// apisixObject is apisixShape of an object, empty when there is none.
func apisixObject(v *value) map[string]any {
	if len(v.members()) == 0 {
		return map[string]any{}
	}
	return apisixShape(v, "").(map[string]any)
}

// apisixUpstream returns how an ApisixUpstream has a port of its Service reached.
func (k *kubernetes) apisixUpstream(m *manifest, port string) *musterv1.Upstream {
	spec := m.get("spec")
	object := k.upstreamFields(m, spec, "ingressClassName", "externalNodes", "discovery", "portLevelSettings", "subsets")
	for _, settings := range spec.get("portLevelSettings").items() {
		if settings.get("port").text() == port && port != "" {
			// APISIX's controller gives the other fields their defaults.
			maps.DeleteFunc(object, func(name string, _ any) bool { return name != "timeout" && name != "checks" && name != "tls" })
			maps.Copy(object, k.upstreamFields(m, settings, "port", "subsets"))
		}
	}
	return k.decodeUpstream(object, spec)
}

// upstreamFields returns the settings of an ApisixUpstream or BackendTrafficPolicy in API7's shape, but for some.
func (k *kubernetes) upstreamFields(m *manifest, settings *value, except ...string) map[string]any {
	settings.ignore(except...)
	object := map[string]any{}
	for _, f := range settings.members() {
		switch {
		case slices.Contains(except, f.name):
		case f.name == "loadbalancer":
			maps.Copy(object, apisixObject(f.value))
			if object["type"] == "ewma" {
				object["type"] = "least_conn"
				k.left(f.value, "becomes least connections", "")
			}
			if object["type"] != "chash" { // the CRDs give every type a hashOn
				delete(object, "hash_on")
				delete(object, "key")
			}
		case f.name == "tlsSecret":
			namespace, name := cmp.Or(f.get("namespace").text(), m.namespace), f.get("name").text()
			cert, key := k.secret(namespace, name, "tls.crt", "cert"), k.secret(namespace, name, "tls.key", "key")
			if cert == "" || key == "" {
				k.left(f.value, "is skipped: the Secret "+name+" is not in the files", "pass the Secret to muster convert too")
				continue
			}
			object["tls"] = map[string]any{"client_cert": cert, "client_key": key}
		case f.name == "discovery":
			k.skipDiscovery(f.value, "it is converted only directly in the spec of an ApisixUpstream")
		default:
			object[apisixName(f.name)] = apisixShape(f.value, f.name)
		}
	}
	return object
}

// decodeUpstream returns an upstream without nodes, and reports the fields that it cannot have.
func (k *kubernetes) decodeUpstream(object map[string]any, from *value) *musterv1.Upstream {
	object["nodes"] = []any{}
	for _, name := range []string{"discovery_type", "service_name", "discovery_args"} { // only withDiscovery may set them
		if _, given := object[name]; given {
			k.left(from, name+" is skipped: the kind has no such field", "")
			delete(object, name)
		}
	}
	text, _ := json.Marshal(object) // of maps, lists and scalars
	r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, text)
	for _, p := range problems {
		k.left(from, p.Path+" is skipped: "+p.Message, p.Hint)
	}
	return cmp.Or(r.GetUpstream(), &musterv1.Upstream{})
}

// apisixStream converts a stream rule. It returns nil for one that is left out, and a route without nodes for
// one that has lost an access control.
func (k *kubernetes) apisixStream(m *manifest, rule *value) *musterv1.StreamRoute {
	name := rule.get("name").text()
	if protocol := rule.get("protocol").text(); !strings.EqualFold(protocol, "TCP") {
		k.left(rule, "is skipped: only the protocol TCP is supported", "")
		k.omit(musterv1.Kind_KIND_STREAM_ROUTE, m.namespace+"/"+m.name+"/"+name, rule)
		rule.plain()
		return nil
	}
	r := &musterv1.StreamRoute{Name: name, ServerPort: int32(rule.get("match", "ingressPort").number(0)), Sni: rule.get("match", "host").text(), Plugins: plugins{}}
	up, _, refusals := k.apisixService(m, cmp.Or(rule.get("backend"), rule))
	r.Upstream = up
	if up.Scheme != "tls" {
		up.Scheme, up.PassHost, up.UpstreamHost, up.Tls = "tcp", "", "", nil
	}
	if !k.keepsGuards(func() {
		k.apisixPlugins(r.GetPlugins(), resource.WhereStreamRoute, m, rule)
		k.refuse(r.GetPlugins(), resource.WhereStreamRoute, append(refusals, unknownFields(rule)...))
	}) {
		up.Nodes = nil
	}
	if len(r.Plugins) == 0 {
		r.Plugins = nil
	}
	return r
}
