package translate

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// servicePort is a port of a Service, by name.
type servicePort struct {
	service Key
	name    string
}

// backend is a port of a Service with its share of an upstream.
type backend struct {
	servicePort
	port, weight int32
	appProtocol  string
	// external is the host of a backend without endpoints.
	external string
}

// standby is the weight of a backend that serves only while the others have no endpoints. It is no field of backend,
// because the ids of upstreams are made of those.
const standby = math.MinInt32

// markStandby lets the backends of an Ingress without a weight stand by: that is the main one beside a canary.
func markStandby(backends []backend) {
	for i, b := range backends {
		if b.weight == 0 {
			backends[i].weight = standby
		}
	}
}

// envoyAdminPort is on each data plane's loopback address, for which any DNS name can stand.
const envoyAdminPort = 9901

// backend finds a port of a Service by number or name.
func (t *translator) backend(service Key, port string) (backend, *fault) {
	s := body[corev1.Service](t.get(service))
	if s == nil {
		return backend{}, faultf("BackendNotFound", "%s does not exist", service)
	}
	b := backend{servicePort: servicePort{service: service}, weight: 1}
	number, _ := strconv.ParseUint(port, 10, 16)
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		b.external, b.port = s.Spec.ExternalName, int32(number)
	}
	for _, p := range s.Spec.Ports {
		if cmp.Or(p.Protocol, "TCP") == "TCP" && (p.Name == port || p.Port == int32(number)) {
			b.name, b.port, b.appProtocol = p.Name, p.Port, text(p.AppProtocol, "")
		}
	}
	if b.port == 0 {
		return b, faultf("BackendNotFound", "%s has no TCP port %s", service, port)
	}
	if b.external != "" && (b.port == envoyAdminPort || local(b.external)) {
		return b, faultf("RefNotPermitted", "the external name of %s may resolve to the data plane itself", service)
	}
	return b, nil
}

// local reports whether a host is one that Kubernetes refuses in EndpointSlices.
func local(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && !ip.IsGlobalUnicast() || strings.HasSuffix("."+strings.TrimSuffix(host, "."), ".localhost")
}

// backendRef finds what a route refers to.
func (t *translator) backendRef(from Key, ref gatewayv1.BackendRef) (backend, *fault) {
	to := Key{text(ref.Kind, "Service"), text(ref.Namespace, from.Namespace), string(ref.Name)}
	if text(ref.Group, "") != "" || to.Kind != "Service" {
		return backend{}, faultf("InvalidKind", "%s is not a Service of the core group", to)
	}
	if !t.permitted(from, to) {
		return backend{}, notPermitted(to)
	}
	if why := unappliedGuard(t.get(to)); why != "" {
		return backend{}, faultf("UnsupportedValue", "%s: %s", to, why)
	}
	return t.backend(to, strconv.Itoa(int(ptr.Deref(ref.Port, 0))))
}

func upstreamResource(u *musterv1.Upstream) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}}
}

// upstream adds an upstream with the endpoints of backends and returns its id. All routes with the
// same backends and settings share it, so a changed endpoint changes one object.
func (t *translator) upstream(owner Key, settings *musterv1.Upstream, backends ...backend) string {
	convert.SettleVerification(settings, arePods(backends))
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(settings) // what cannot be encoded is not sent
	var first backend
	if len(backends) > 0 {
		first = backends[0]
	}
	settings.Id = id(cmp.Or(first.service, owner), strconv.Itoa(int(first.port)), backends, string(encoded))
	t.put(owner, upstreamResource(settings), backends...)
	return settings.Id
}

// arePods reports whether none of the backends is outside the cluster.
func arePods(backends []backend) bool {
	return !slices.ContainsFunc(backends, func(b backend) bool { return b.external != "" && !convert.InCluster(b.external) })
}

// Refresh gives the items that lead to a Service its endpoints of now, and returns their keys.
func (p *Plan) Refresh(c Cluster, service Key) []resource.Key {
	for key := range p.users[service] {
		p.Items[key].refresh(c)
	}
	return slices.Collect(maps.Keys(p.users[service]))
}

// refresh gives the item the endpoints of its backends, in a copy of the resource, which steps share.
func (i *Item) refresh(c Cluster) {
	r := proto.CloneOf(i.Resource)
	cmp.Or(r.GetUpstream(), r.GetStreamRoute().GetUpstream()).Nodes = c.nodes(i.backends)
	i.set(r)
}

func (i *Item) set(r *musterv1.Resource) { i.Resource, i.Digest = r, string(resource.Digest(r)) }

type endpoint struct {
	host string
	port int32
}

// nodes returns the endpoints of backends.
func (c Cluster) nodes(backends []backend) []*musterv1.Node {
	var active, waiting []backend
	for _, b := range backends {
		if b.weight == standby {
			b.weight = 1
			waiting = append(waiting, b)
		} else {
			active = append(active, b)
		}
	}
	if nodes := c.weightedNodes(active); len(nodes) > 0 {
		return nodes
	}
	return c.weightedNodes(waiting)
}

// weightedNodes spreads each backend's weight over its endpoints.
func (c Cluster) weightedNodes(backends []backend) []*musterv1.Node {
	var total int64
	for _, b := range backends {
		total += int64(max(0, b.weight))
	}
	weights := map[endpoint]int32{}
	for _, b := range backends {
		endpoints := c.endpoints(b)
		for e := range endpoints {
			if b.weight > 0 {
				weights[e] += int32(max(1, 100_000*int64(b.weight)/total/int64(len(endpoints))))
			}
		}
	}
	var nodes []*musterv1.Node
	for _, e := range slices.SortedFunc(maps.Keys(weights), func(a, b endpoint) int { return cmp.Or(cmp.Compare(a.host, b.host), cmp.Compare(a.port, b.port)) }) {
		node := &musterv1.Node{Host: e.host, Port: e.port}
		if len(backends) > 1 {
			node.Weight = new(weights[e])
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// endpoints returns those that are ready or, as kube-proxy does if there are none, those that still
// serve while they terminate.
func (c Cluster) endpoints(b backend) map[endpoint]bool {
	if b.external != "" {
		return map[endpoint]bool{{b.external, b.port}: true}
	}
	ready, terminating := map[endpoint]bool{}, map[endpoint]bool{}
	family := discoveryv1.AddressTypeIPv4
	if s := body[corev1.Service](c.get(b.service)); s != nil && len(s.Spec.IPFamilies) > 0 {
		family = discoveryv1.AddressType(s.Spec.IPFamilies[0])
	}
	for _, o := range c[b.service] {
		slice := body[discoveryv1.EndpointSlice](o)
		at := slices.IndexFunc(slice.Ports, func(p discoveryv1.EndpointPort) bool { return text(p.Name, "") == b.name && p.Port != nil })
		if at < 0 || slice.AddressType != family {
			continue
		}
		for _, e := range slice.Endpoints {
			switch is := e.Conditions; {
			case len(e.Addresses) == 0:
			case ptr.Deref(is.Ready, true):
				ready[endpoint{e.Addresses[0], *slice.Ports[at].Port}] = true
			case ptr.Deref(is.Serving, true) && ptr.Deref(is.Terminating, false):
				terminating[endpoint{e.Addresses[0], *slice.Ports[at].Port}] = true
			}
		}
	}
	if len(ready) == 0 {
		return terminating
	}
	return ready
}
