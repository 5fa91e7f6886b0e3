package compile

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// grpcUpstream compiles an upstream into clusters for gRPC clients.
type grpcUpstream struct {
	*musterv1.Upstream
	name string
	// owner is the route or service that it stands in; nil for that of no call.
	owner   *state.Entry
	origins []resource.Key
	// at is the object that defines it, at path.
	at   resource.Key
	path string
	// most is how many calls a client may have at once, 0 for any number.
	most uint32
	// marker is a revision that makes a cluster differ from a deleted one of the same name: see grpcListener.
	marker uint64

	// action is how a route goes to it.
	action   *routev3.RouteAction
	limit    *routev3.RouteAction_MaxStreamDuration
	warnings resource.Problems
}

func (u *grpcUpstream) warn(path, message, hint string) {
	u.warnings = append(u.warnings, u.problem(path, message, hint))
}

func (u *grpcUpstream) problem(path, message, hint string) resource.Problem {
	return resource.Problem{Object: u.at, Path: strings.TrimPrefix(u.path+"."+path, "."), Code: resource.CodeUnsupported, Message: message, Hint: hint}
}

// compile returns the upstream's clusters and endpoints.
func (u *grpcUpstream) compile() []Resource {
	u.refuse()
	u.timeout("timeout", u.GetTimeout())
	hashes := u.hashes()
	assignment, names := u.assignment(len(hashes) > 0)
	u.action = &routev3.RouteAction{HashPolicy: hashes, RetryPolicy: u.retries(), MaxStreamDuration: u.limit}

	breakers, outliers := u.breakers(), u.outliers()
	if u.most > 0 { // the breakers have no room for the marker, so it is in the nanoseconds of a default
		outliers = cmp.Or(outliers, &clusterv3.OutlierDetection{EnforcingSuccessRate: wrapperspb.UInt32(0)})
		outliers.MaxEjectionTime = &durationpb.Duration{Seconds: 300, Nanos: int32(u.marker % 1e9)}
	}
	var out []Resource
	var weighted []*routev3.WeightedCluster_ClusterWeight
	add := func(cluster *clusterv3.Cluster, weight uint32) {
		cluster.CircuitBreakers, cluster.OutlierDetection = breakers, outliers
		out = append(out, Resource{Key: Key{wire.ClusterType, cluster.GetName()}, Origins: u.origins, Body: marshal(cluster)})
		weighted = append(weighted, &routev3.WeightedCluster_ClusterWeight{Name: cluster.GetName(), Weight: wrapperspb.UInt32(weight)})
	}
	if len(names) == 0 || len(assignment.GetEndpoints()) > 0 {
		cluster := &clusterv3.Cluster{
			Name:                 u.name,
			ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS},
			EdsClusterConfig:     &clusterv3.Cluster_EdsClusterConfig{EdsConfig: ads()},
		}
		if len(hashes) > 0 {
			cluster.LbPolicy = clusterv3.Cluster_RING_HASH
		}
		out = append(out, Resource{Key: Key{wire.EndpointType, u.name}, Origins: u.origins, Body: marshal(assignment)})
		add(cluster, firstWeight(assignment, len(hashes) > 0))
	}
	for _, n := range names {
		add(u.named(n), weight(n))
	}
	if u.most > 0 && len(weighted) > 1 {
		u.warn("nodes", "gRPC clients apply limit-conn to each node with a DNS name separately", "use IP addresses, or one name")
	}
	if len(weighted) == 1 {
		u.action.ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: weighted[0].GetName()}
	} else {
		u.action.ClusterSpecifier = &routev3.RouteAction_WeightedClusters{WeightedClusters: &routev3.WeightedCluster{Clusters: weighted}}
	}
	return out
}

// refuse warns of settings that gRPC does not have.
func (u *grpcUpstream) refuse() {
	switch u.GetScheme() {
	case "", "http":
		if u.owner != nil {
			u.warn("scheme", "a proxyless gRPC client uses HTTP/2 to the nodes, while gateways use HTTP/1.1", "set it to grpc")
		}
	case "https", "grpcs":
		u.warn("scheme", "a proxyless gRPC client's channel credentials determine whether it uses TLS and what it verifies", "")
	}
	if t := u.GetTls(); t.GetClientCert() != "" || t.GetClientCertId() != "" {
		u.warn("tls", "a proxyless gRPC client presents the certificate from its channel credentials", "")
	}
	if h := u.GetPassHost(); h == "node" || h == "rewrite" {
		u.warn("pass_host", "a proxyless gRPC client sends the authority of its channel", "")
	}
	if len(u.GetRetryStatuses()) > 0 {
		u.warn("retry_statuses", "gRPC does not retry on HTTP status codes", "")
	}
	if u.KeepalivePool != nil {
		u.warn("keepalive_pool", "gRPC keeps one connection to each node", "")
	}
	if u.GetChecks().GetActive() != nil {
		u.warn("checks.active", "a proxyless gRPC client does not probe nodes: it avoids those that it cannot connect to", "")
	}
	if u.GetType() == "least_conn" {
		// LEAST_REQUEST is refused by grpc-js and by C-core.
		u.warn("type", "gRPC clients have no common least_conn policy: they use round robin", "")
	}
}

// hashes say what chash hashes: headers only, for gRPC knows no other.
func (u *grpcUpstream) hashes() []*routev3.RouteAction_HashPolicy {
	if u.GetType() != "chash" {
		return nil
	}
	policies := (&upstream{Upstream: u.Upstream, proxyless: true}).hashPolicy()
	for _, p := range policies {
		if h := p.GetHeader(); u.GetHashOn() == "consumer" || h == nil || strings.HasPrefix(h.GetHeaderName(), ":") || hiddenHeader(h.GetHeaderName()) {
			u.warn("key", "gRPC clients can hash request headers only: they use round robin", "use hash_on header")
			return nil
		}
	}
	return policies
}

// breakers lifts gRPC's limit of 1024 concurrent calls to a cluster, unless limit-conn sets one.
//
// The number holds the marker: of what grpc-js compares this is what matters least.
func (u *grpcUpstream) breakers() *clusterv3.CircuitBreakers {
	most := cmp.Or(u.most, unlimited+uint32(u.marker%unlimited))
	return &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{MaxRequests: wrapperspb.UInt32(most)}}}
}

// outliers is gRPC's nearest to passive checks: a node whose calls all failed for some time
// is ejected, and tried again later.
func (u *grpcUpstream) outliers() *clusterv3.OutlierDetection {
	p := u.GetChecks().GetPassive()
	if p == nil {
		return nil
	}
	t := p.GetUnhealthy()
	if t == nil {
		t = &musterv1.UnhealthyThreshold{}
	}
	failures := count(t.HttpFailures, defaultHTTPFailures)
	if failures == 0 {
		return nil
	}
	u.warn("checks.passive", fmt.Sprintf("gRPC clients eject a node temporarily when all of its calls (at least %d) fail within 10 s", failures), "")
	return &clusterv3.OutlierDetection{
		Interval:         durationpb.New(10 * time.Second),
		BaseEjectionTime: durationpb.New(30 * time.Second),
		// At most half of the nodes: with all ejected, calls would fail.
		MaxEjectionPercent: wrapperspb.UInt32(50),
		// On unless it is 0, and then ends a grpc-js process after one interval.
		EnforcingSuccessRate:           wrapperspb.UInt32(0),
		EnforcingFailurePercentage:     wrapperspb.UInt32(100),
		FailurePercentageThreshold:     wrapperspb.UInt32(99),
		FailurePercentageMinimumHosts:  wrapperspb.UInt32(2),
		FailurePercentageRequestVolume: wrapperspb.UInt32(failures),
	}
}

// named is the cluster of a node with a DNS name: gRPC resolves one name a cluster.
func (u *grpcUpstream) named(n *musterv1.Node) *clusterv3.Cluster {
	sch, _ := schemeOf(u.Upstream)
	port := uint32(nodePort(n, sch))
	return &clusterv3.Cluster{
		Name:                 u.name + "/" + n.GetHost() + ":" + strconv.Itoa(int(port)),
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_LOGICAL_DNS},
		LoadAssignment: &endpointv3.ClusterLoadAssignment{Endpoints: []*endpointv3.LocalityLbEndpoints{{
			Locality:    &corev3.Locality{},
			LbEndpoints: []*endpointv3.LbEndpoint{grpcEndpoint(n.GetHost(), port)},
		}}},
	}
}

func grpcEndpoint(host string, port uint32) *endpointv3.LbEndpoint {
	return &endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: socketAddress(host, port)}}}
}

// assignment returns the nodes that are IP addresses and, apart, the nodes with DNS names of
// the highest priority.
func (u *grpcUpstream) assignment(hashing bool) (*endpointv3.ClusterLoadAssignment, []*musterv1.Node) {
	sch, _ := schemeOf(u.Upstream)
	out := &endpointv3.ClusterLoadAssignment{ClusterName: u.name}
	var names []*musterv1.Node
	taken := map[string]bool{} // clients refuse an address that stands twice
	for i, priority := range priorities(u.GetNodes()) {
		var nodes []*musterv1.Node
		for _, n := range u.GetNodes() {
			if n.GetPriority() != priority || weight(n) == 0 {
				continue
			}
			ip, isIP := ipOf(n)
			at := net.JoinHostPort(n.GetHost(), strconv.Itoa(int(nodePort(n, sch))))
			if isIP {
				at = net.JoinHostPort(ip.String(), strconv.Itoa(int(nodePort(n, sch))))
			}
			switch {
			case taken[at]:
				u.warn("nodes", at+" is listed twice: gRPC clients use only the first", "")
			case !isIP && i > 0:
				u.warn("nodes", at+" is omitted: among nodes with DNS names, gRPC clients get only those of the highest priority", "use IP addresses")
			case isIP && len(names) > 0 && i > 0:
				u.warn("nodes", at+" is omitted: when there are nodes with DNS names, gRPC clients get only the highest priority", "use IP addresses")
			case isIP:
				nodes = append(nodes, n)
			default:
				names = append(names, n)
			}
			taken[at] = true
		}
		if len(nodes) == 0 {
			continue
		}
		level := uint32(0) // without gaps
		if n := len(out.Endpoints); n > 0 {
			level = out.Endpoints[n-1].Priority + 1
		}
		out.Endpoints = append(out.Endpoints, localitiesOf(nodes, sch, level, hashing)...)
	}
	if len(names)+len(out.Endpoints) == 0 && u.owner != nil {
		// grpc-java acknowledges an empty assignment and goes on calling the nodes that it had. Nothing can listen on port 0.
		out.Endpoints = []*endpointv3.LocalityLbEndpoints{{
			Locality: &corev3.Locality{SubZone: "no-nodes"}, LoadBalancingWeight: wrapperspb.UInt32(1),
			LbEndpoints: []*endpointv3.LbEndpoint{grpcEndpoint("127.0.0.1", 0)},
		}}
	}
	if len(names) > 0 && hashing {
		u.warn("nodes", "gRPC clients do not hash over nodes with DNS names", "use IP addresses")
	}
	return out, names
}

// localitiesOf are the nodes of one priority.
//
// Going round, gRPC knows no weights of endpoints, but of localities: the nodes of
// one weight are a locality, whose weight is theirs together. Hashing, it
// multiplies both, and one locality holds all. A locality without a weight would
// be ignored, and of two localities of one name grpc-java has the last only,
// whatever their priorities.
func localitiesOf(nodes []*musterv1.Node, sch scheme, priority uint32, hashing bool) []*endpointv3.LocalityLbEndpoints {
	var out []*endpointv3.LocalityLbEndpoints
	of := map[uint32]*endpointv3.LocalityLbEndpoints{}
	shift := 0 // clients refuse weights that come to 2^32 together
	for sumOf(nodes)>>shift > math.MaxUint32/2 {
		shift++
	}
	for _, n := range nodes {
		ip, _ := ipOf(n)
		e := grpcEndpoint(ip.String(), uint32(nodePort(n, sch)))
		w := max(weight(n)>>shift, 1)
		class, share := w, w
		if hashing {
			e.LoadBalancingWeight = wrapperspb.UInt32(w)
			class, share = 0, 0
		}
		l := of[class]
		if l == nil {
			l = &endpointv3.LocalityLbEndpoints{
				Locality: &corev3.Locality{SubZone: fmt.Sprintf("priority-%d-weight-%d", priority, class)},
				Priority: priority, LoadBalancingWeight: &wrapperspb.UInt32Value{},
			}
			if hashing {
				share = 1
			}
			of[class], out = l, append(out, l)
		}
		l.LoadBalancingWeight.Value += share
		l.LbEndpoints = append(l.LbEndpoints, e)
	}
	return out
}

func sumOf(nodes []*musterv1.Node) (sum uint64) {
	for _, n := range nodes {
		sum += uint64(weight(n))
	}
	return sum
}

// firstWeight is the weight of the nodes of the first priority together.
func firstWeight(a *endpointv3.ClusterLoadAssignment, hashing bool) uint32 {
	var sum uint32
	for _, l := range a.GetEndpoints() {
		if l.GetPriority() > 0 {
			continue
		}
		if !hashing {
			sum += l.GetLoadBalancingWeight().GetValue()
			continue
		}
		for _, e := range l.GetLbEndpoints() {
			sum += e.GetLoadBalancingWeight().GetValue()
		}
	}
	return max(sum, 1)
}
