package compile

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// noTuning leaves a cluster as it is.
var noTuning plugin.Tuning

const (
	// defaultTimeout is API7's for connecting, sending and reading.
	defaultTimeout = 60 * time.Second
	// defaultKeepalive bounds idle connections to nodes. API7 keeps them for 60 s, but Node,
	// Apache and uvicorn close after 5, and a POST that meets the close fails.
	defaultKeepalive = 4 * time.Second
	// defaultHTTP2Keepalive is API7's: HTTP/2 announces a close.
	defaultHTTP2Keepalive = 60 * time.Second
	// unlimited lifts Envoy's circuit breakers, which API7 does not have.
	unlimited = 1 << 30
	// bufferLimit is what Envoy may hold of an answer that a client takes slowly.
	bufferLimit = 32 << 10
	// maxHeaderLines and maxHeaderKB bound the headers of an answer. Envoy's defaults, 100
	// and 80, are less than applications with many cookies send.
	maxHeaderLines = 10000
	maxHeaderKB    = 1024
	// httpOptions is the extension that holds a cluster's HTTP settings.
	httpOptions = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
)

// upstream compiles an upstream into a cluster.
type upstream struct {
	*musterv1.Upstream
	name    string
	connect time.Duration
	tuning  plugin.Tuning
	level   level.Level
	// path stands before the problems' paths: `upstream`, `upstreams[1]`, nothing.
	path     string
	problems resource.Problems
}

func (u *upstream) problem(code, path, message, hint string) {
	u.problems = append(u.problems, resource.Problem{Path: strings.Trim(u.path+"."+path, "."), Code: code, Message: message, Hint: hint})
}

// seconds converts seconds to a duration. It returns fallback for 0 and invalid numbers, and
// at least a millisecond, since Envoy takes 0 for no limit.
func seconds(s float64, fallback time.Duration) time.Duration {
	if !(s > 0 && s < float64(math.MaxInt64/time.Second)) {
		return fallback
	}
	return max(time.Millisecond, time.Duration(s*float64(time.Second)))
}

func connectTimeout(u *musterv1.Upstream) time.Duration {
	return seconds(u.GetTimeout().GetConnect(), defaultTimeout)
}

// scheme says which protocol an upstream speaks.
type scheme struct{ tls, http2 bool }

func schemeOf(u *musterv1.Upstream) (scheme, bool) {
	switch u.GetScheme() {
	case "", "http", "tcp":
		return scheme{}, true
	case "https", "tls":
		return scheme{tls: true}, true
	case "grpc":
		return scheme{http2: true}, true
	case "grpcs":
		return scheme{tls: true, http2: true}, true
	}
	return scheme{}, false
}

func (s scheme) port() int32 {
	if s.tls {
		return 443
	}
	return 80
}

// clusterOf compiles an upstream into a cluster and, when all nodes are IP
// addresses, its endpoints, and, with a client certificate of its own, a secret.
// With problems of the kind that would mislead, nothing is returned.
func clusterOf(at level.Level, name, path string, u *musterv1.Upstream, connect time.Duration, tuning plugin.Tuning) ([]Resource, resource.Problems) {
	c := &upstream{Upstream: u, name: name, path: path, connect: connect, tuning: tuning, level: at}
	if resources := c.compilePlain(); resources != nil {
		return resources, nil
	}
	resources := c.compile()
	if len(c.problems) > 0 {
		return nil, c.problems
	}
	return resources, nil
}

func (u *upstream) compile() []Resource {
	u.refuse()
	sch, ok := schemeOf(u.Upstream)
	if !ok {
		u.problem(resource.CodeUnsupported, "scheme", fmt.Sprintf("the scheme %q is not supported", u.GetScheme()), "http, https, grpc or grpcs, and tcp or tls for streams")
		return nil
	}
	cluster := &clusterv3.Cluster{
		Name:                          u.name,
		ConnectTimeout:                durationpb.New(u.connect),
		PerConnectionBufferLimitBytes: wrapperspb.UInt32(bufferLimit),
		CircuitBreakers: &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
			MaxConnections:     wrapperspb.UInt32(unlimited),
			MaxPendingRequests: wrapperspb.UInt32(unlimited),
			MaxRequests:        wrapperspb.UInt32(cmp.Or(u.tuning.MaxRequests, unlimited)),
			MaxRetries:         wrapperspb.UInt32(unlimited),
		}}},
	}
	options := u.options(sch)
	u.balance(cluster, options)
	options.RetryPolicy = retryPolicyAt(u.level, retryPolicy(u.Upstream))
	u.checks(cluster, options)
	u.breaker(cluster, options)
	secret := u.tls(cluster, options, sch)
	cluster.TypedExtensionProtocolOptions = map[string]*anypb.Any{httpOptions: packed(options)}

	assignment, ips := u.assignment(sch)
	var out []Resource
	if ips {
		cluster.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
		cluster.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{EdsConfig: ads()}
		out = append(out, Resource{Key: Key{wire.EndpointType, u.name}, Body: marshal(assignment)})
	} else {
		cluster.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STRICT_DNS}
		cluster.DnsLookupFamily = clusterv3.Cluster_V4_PREFERRED
		//lint:ignore SA1019 embedded gateways do not know the type of cluster that replaces it
		cluster.RespectDnsTtl = true
		cluster.LoadAssignment = assignment
	}
	out = append(out, Resource{Key: Key{wire.ClusterType, u.name}, Body: marshal(cluster)})
	if secret != nil {
		out = append(out, Resource{Key: Key{wire.SecretType, secret.Name}, Body: marshal(secret)})
	}
	return out
}

// refuse reports settings that Envoy does not have.
func (u *upstream) refuse() {
	if u.GetServiceName() != "" || u.GetDiscoveryType() != "" {
		u.problem(resource.CodeUnsupported, "discovery_type", "service discovery is not supported", "list nodes; DNS names are resolved by the data plane")
	}
	switch u.GetPassHost() {
	case "", "pass", "node":
	case "rewrite":
		if u.GetUpstreamHost() == "" {
			u.problem(resource.CodeRequired, "upstream_host", "pass_host rewrite needs upstream_host", "")
		}
	default:
		u.problem(resource.CodeInvalid, "pass_host", fmt.Sprintf("pass_host %q does not exist", u.GetPassHost()), "pass, node or rewrite")
	}
}

func (u *upstream) options(sch scheme) *httpv3.HttpProtocolOptions {
	keepalive := defaultKeepalive
	if sch.http2 {
		keepalive = defaultHTTP2Keepalive
	}
	pool := u.GetKeepalivePool()
	common := &corev3.HttpProtocolOptions{
		IdleTimeout:          durationpb.New(seconds(pool.GetIdleTimeout(), keepalive)),
		MaxHeadersCount:      wrapperspb.UInt32(maxHeaderLines),
		MaxResponseHeadersKb: wrapperspb.UInt32(maxHeaderKB),
	}
	if d := u.tuning.MaxDuration; d > 0 {
		common.MaxStreamDuration = durationpb.New(d)
	}
	if pool.GetRequests() > 0 {
		common.MaxRequestsPerConnection = wrapperspb.UInt32(uint32(pool.GetRequests()))
	}
	explicit := &httpv3.HttpProtocolOptions_ExplicitHttpConfig{
		ProtocolConfig: &httpv3.HttpProtocolOptions_ExplicitHttpConfig_HttpProtocolOptions{HttpProtocolOptions: &corev3.Http1ProtocolOptions{}},
	}
	if sch.http2 {
		explicit.ProtocolConfig = &httpv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{Http2ProtocolOptions: &corev3.Http2ProtocolOptions{}}
	}
	return &httpv3.HttpProtocolOptions{
		CommonHttpProtocolOptions: common,
		UpstreamProtocolOptions:   &httpv3.HttpProtocolOptions_ExplicitHttpConfig_{ExplicitHttpConfig: explicit},
	}
}

// balance sets the balancer and what it hashes.
func (u *upstream) balance(cluster *clusterv3.Cluster, options *httpv3.HttpProtocolOptions) {
	switch u.GetType() {
	case "", "roundrobin":
	case "least_conn":
		cluster.LbPolicy = clusterv3.Cluster_LEAST_REQUEST
	case "chash":
		cluster.LbPolicy = clusterv3.Cluster_RING_HASH
		options.HashPolicy = u.withFallback(u.hashPolicy())
	default:
		u.problem(resource.CodeUnsupported, "type", fmt.Sprintf("the load balancer type %q is not supported", u.GetType()), "roundrobin, least_conn or chash")
	}
}

// assignment lists the nodes and reports whether all are IP addresses.
func (u *upstream) assignment(sch scheme) (*endpointv3.ClusterLoadAssignment, bool) {
	assignment := &endpointv3.ClusterLoadAssignment{ClusterName: u.name}
	ips := true
	for _, priority := range priorities(u.GetNodes()) {
		locality := &endpointv3.LocalityLbEndpoints{Priority: uint32(len(assignment.Endpoints))}
		for _, n := range u.GetNodes() {
			if n.GetPriority() != priority {
				continue
			}
			if _, ok := ipOf(n); !ok {
				ips = false
			}
			if weight(n) > 0 {
				locality.LbEndpoints = append(locality.LbEndpoints, u.endpoint(n, sch))
			}
		}
		if len(locality.LbEndpoints) > 0 {
			assignment.Endpoints = append(assignment.Endpoints, locality)
		}
	}
	if len(assignment.Endpoints) > 1 {
		// Envoy spills to the next priority as soon as too few nodes are healthy;
		// API7 only when none is.
		assignment.Policy = &endpointv3.ClusterLoadAssignment_Policy{OverprovisioningFactor: wrapperspb.UInt32(100000)}
	}
	return assignment, ips
}

func weight(n *musterv1.Node) uint32 {
	if n.Weight == nil {
		return 1
	}
	return uint32(max(0, n.GetWeight()))
}

func (u *upstream) endpoint(n *musterv1.Node, sch scheme) *endpointv3.LbEndpoint {
	port := nodePort(n, sch)
	e := &endpointv3.Endpoint{Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address:       unbracketed(n.GetHost()),
		PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(port)},
	}}}}
	switch {
	case u.GetScheme() == "tls":
		if _, ip := ipOf(n); !ip {
			e.Hostname = n.GetHost()
		}
	case u.GetPassHost() == "node":
		e.Hostname = nodeHost(n, sch)
	}
	e.HealthCheckConfig = u.probeOf(n, sch)
	lb := &endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: e}}
	if w := weight(n); w != 1 {
		lb.LoadBalancingWeight = wrapperspb.UInt32(w)
	}
	return lb
}

// probeOf returns how an active check reaches a node if it differs from requests. A probe
// without a Host carries the cluster's name, whose slash strict servers answer 400.
func (u *upstream) probeOf(n *musterv1.Node, sch scheme) *endpointv3.Endpoint_HealthCheckConfig {
	active := u.GetChecks().GetActive()
	if active == nil {
		return nil
	}
	probe := &endpointv3.Endpoint_HealthCheckConfig{PortValue: uint32(max(0, active.GetPort()))}
	if active.GetType() != "tcp" && u.probeHost(active) == "" {
		probe.Hostname = nodeHost(n, sch)
	}
	if probe.GetPortValue() == 0 && probe.GetHostname() == "" {
		return nil
	}
	return probe
}

// probeHost is the Host of all probes alike; empty when each node has its own.
func (u *upstream) probeHost(a *musterv1.ActiveCheck) string {
	if a.GetHost() == "" && u.GetPassHost() == "rewrite" {
		return u.GetUpstreamHost()
	}
	return a.GetHost()
}

// ipOf is the node's address when it is an IP address.
func ipOf(n *musterv1.Node) (netip.Addr, bool) {
	a, err := netip.ParseAddr(unbracketed(n.GetHost()))
	return a, err == nil
}

func unbracketed(host string) string {
	return strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
}

func nodePort(n *musterv1.Node, sch scheme) int32 {
	if n.GetPort() == 0 {
		return sch.port()
	}
	return n.GetPort()
}

// nodeHost is the Host that pass_host node sends: with the port unless it is
// the scheme's own, as API7 does.
func nodeHost(n *musterv1.Node, sch scheme) string {
	host := unbracketed(n.GetHost())
	if a, ok := ipOf(n); ok && a.Is6() {
		host = "[" + host + "]"
	}
	if port := nodePort(n, sch); port != sch.port() {
		host += ":" + strconv.Itoa(int(port))
	}
	return host
}

// priorities lists the nodes' priorities, highest first.
func priorities(nodes []*musterv1.Node) []int32 {
	var out []int32
	for _, n := range nodes {
		i := 0
		for i < len(out) && out[i] > n.GetPriority() {
			i++
		}
		if i < len(out) && out[i] == n.GetPriority() {
			continue
		}
		out = append(out, 0)
		copy(out[i+1:], out[i:])
		out[i] = n.GetPriority()
	}
	return out
}

// ads is the config source of everything that is discovered.
func ads() *corev3.ConfigSource {
	return &corev3.ConfigSource{
		ResourceApiVersion:    corev3.ApiVersion_V3,
		ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}},
	}
}
