package compile

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/assignment"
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
	// hosts are those of the route or service that contains the upstream. The nodes' certificates may have them.
	hosts []string
	// proxyless is set for gRPC clients, which send X-Forwarded-For without the entry that a gateway appends.
	proxyless bool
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
// addresses, its endpoints, or the secret with its query to a registry, and, with a client certificate of its own, a secret.
// With problems of the kind that would mislead, nothing is returned.
func clusterOf(name, path string, u *musterv1.Upstream, connect time.Duration, tuning plugin.Tuning, hosts ...string) ([]Resource, resource.Problems) {
	c := &upstream{Upstream: u, name: name, path: path, connect: connect, tuning: tuning, hosts: hosts}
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
	options.RetryPolicy = retryPolicy(u.Upstream)
	u.checks(cluster, options)
	u.breaker(cluster, options)
	secret := u.tls(cluster, options, sch)
	u.probeSocket(cluster)
	u.limitNamedSockets(sch)
	cluster.TypedExtensionProtocolOptions = map[string]*anypb.Any{httpOptions: packed(options)}

	var out []Resource
	switch nodes, ips := u.assignment(sch); {
	case followsRegistry(u.Upstream):
		out = append(out, u.discover(cluster, sch))
	case ips:
		cluster.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
		cluster.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{EdsConfig: ads()}
		out = append(out, Resource{Key: Key{wire.EndpointType, u.name}, Body: marshal(nodes)})
	default:
		cluster.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STRICT_DNS}
		cluster.DnsLookupFamily = clusterv3.Cluster_V4_PREFERRED
		//lint:ignore SA1019 embedded gateways do not know the type of cluster that replaces it
		cluster.RespectDnsTtl = true
		cluster.LoadAssignment = nodes
		if len(u.GetNodes()) > 1 {
			assignment.ByNode(nodes)
		}
	}
	out = append(out, Resource{Key: Key{wire.ClusterType, u.name}, Body: marshal(cluster)})
	if secret != nil {
		out = append(out, Resource{Key: Key{wire.SecretType, secret.Name}, Body: marshal(secret)})
	}
	return out
}

// refuse reports settings that Envoy does not have.
func (u *upstream) refuse() {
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
		options.HashPolicy = u.withFallback(u.withCaller(u.hashPolicy()))
	default:
		u.problem(resource.CodeUnsupported, "type", fmt.Sprintf("the load balancer type %q is not supported", u.GetType()), "roundrobin, least_conn or chash")
	}
}

// assignment lists the nodes and reports whether all are IP addresses.
func (u *upstream) assignment(sch scheme) (*endpointv3.ClusterLoadAssignment, bool) {
	form, ips := u.form(sch), true
	var tiers [][]*endpointv3.LbEndpoint
	for _, priority := range priorities(u.GetNodes()) {
		var tier []*endpointv3.LbEndpoint
		for _, n := range u.GetNodes() {
			if n.GetPriority() != priority {
				continue
			}
			if _, ok := ipOf(n); !ok {
				ips = false
			}
			if host := unbracketed(n.GetHost()); weight(n) > 0 {
				tier = append(tier, form.Endpoint(host, host, uint32(n.GetPort()), weight(n)))
			}
		}
		if len(tier) > 0 {
			tiers = append(tiers, tier)
		}
	}
	return assignment.Of(u.name, tiers), ips
}

func weight(n *musterv1.Node) uint32 {
	if n.Weight == nil {
		return 1
	}
	return uint32(max(0, n.GetWeight()))
}

// form returns what the upstream adds to each node. A probe without a Host would carry the cluster's name, for whose
// slash strict servers respond with 400.
func (u *upstream) form(sch scheme) assignment.Form {
	active := u.GetChecks().GetActive()
	return assignment.Form{
		DefaultPort: uint32(sch.port()), ServerName: u.GetScheme() == "tls", RequestHost: u.GetPassHost() == "node",
		ProbePort: uint32(max(0, active.GetPort())), ProbeHost: active != nil && active.GetType() != "tcp" && u.probeHost(active) == "",
	}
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
