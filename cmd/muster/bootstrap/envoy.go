package bootstrap

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/wire"
)

// xdsCluster is the name of the static cluster of muster's servers.
const xdsCluster = "muster_xds"

// Envoy describes one Envoy.
type Envoy struct {
	// Group is the group's id or name. Required.
	Group string
	// NodeID names the Envoy among the group's data planes. Required.
	NodeID string
	// Servers are the host:port of the xDS ports of muster's servers or relays;
	// Envoy uses one of them and turns to another when it fails. At least one.
	// An agent's Unix socket is written as unix:PATH, and must be the only one.
	Servers []string
	// SotW selects state of the world instead of delta. It costs more bytes, and
	// virtual hosts come inside the route configuration.
	SotW bool
	// PerType selects a stream for each type, and for most types one for each
	// resource, instead of one for everything (ADS). Nothing orders what goes on
	// different streams: a change that ADS makes without a failed request may
	// fail some. It is for an Envoy whose ADS is another control plane's.
	PerType bool
	// AdminPort is where Envoy's admin interface listens, on 127.0.0.1; 0 picks one. Envoy then
	// logs warnings that are of no use to operators.
	AdminPort int
	// AdminSocket, when set, is a Unix socket that replaces AdminPort. Only Envoy's user can connect
	// to it, and routes cannot. Envoy then needs --component-log-level misc:error to omit those warnings.
	AdminSocket string
	// TTLGuard keeps routes away from AdminPort and from an agent's xDS port, by the TTL of their packets.
	// It needs an Envoy on Linux.
	TTLGuard bool
	// ListenAddress, HTTPPort and HTTPSPort replace the group's own 0.0.0.0, 9080
	// and 9443. The zero value keeps them.
	ListenAddress       string
	HTTPPort, HTTPSPort int
	// LogDir is the directory for the files of the plugin file-logger, as an absolute path;
	// empty for stdout. It has to be there.
	LogDir string
	// LogsThroughAgent makes Envoy print the lines for LogDir with the name of their file. It needs a supervisor
	// with the same LogDir, which writes them.
	LogsThroughAgent bool
	// Labels are those by which steps of rollouts select the Envoy.
	Labels map[string]string
	// AgentSocket is the Unix socket of the agent that runs plugins for this Envoy; empty for none.
	AgentSocket string
	// Started, when set, is when this Envoy starts, so that it can take over from another one
	// with the same NodeID.
	Started time.Time
	// TLS, when set, is how Envoy proves itself to the servers.
	TLS *TLS
	// MaxConnections is how many connections of clients Envoy takes at a time; 0 is
	// DefaultMaxConnections.
	MaxConnections int
	// MaxHeapMB is how much memory Envoy may take, in megabytes, before it refuses
	// requests; 0 is no limit.
	MaxHeapMB int
	// SeparateSSLs gives each ssl its own connection manager, as without [wire.InternalTLSCluster].
	SeparateSSLs bool
	// MetricsIdleTime is how long Envoy keeps a series of request metrics without a request, at least;
	// 0 is an hour. MetricsMaxSeries bounds their counters, and their histograms; 0 is 50,000.
	MetricsIdleTime  time.Duration
	MetricsMaxSeries int
	// StatsFlushInterval is Envoy's stats_flush_interval; 0 leaves its default.
	StatsFlushInterval time.Duration
	// Supervised is for an Envoy whose agent has its admin interface. See FlushesOnAdmin.
	Supervised bool
	// ConfigYAML is the --config-yaml that Envoy will merge into the bootstrap, if it is known.
	ConfigYAML string
}

// What Envoy's guide for edge proxies advises.
const (
	DefaultMaxConnections = 50_000
	DefaultMaxHeapMB      = 2048
)

// TLS names the files of a data plane's certificate, on the data plane's machine.
type TLS struct {
	// CAFile verifies the servers; CertFile and KeyFile are the data plane's own.
	CAFile, CertFile, KeyFile string
	// SDSDir, for Envoy alone, is the directory of [Envoy.SDSFiles]. With it Envoy reads
	// the files again when new ones are renamed into place; without, once, at its start.
	SDSDir string
	// ServerID, for Envoy alone, is a regular expression for the SPIFFE ids of servers. Without it their
	// certificates must name their hosts.
	ServerID string
}

// YAML returns the bootstrap. It is the same for the same configuration.
func (e Envoy) YAML() ([]byte, error) {
	b, err := e.message()
	if err != nil {
		return nil, err
	}
	return toYAML(b)
}

func (e Envoy) message() (*bootstrapv3.Bootstrap, error) {
	if e.Group == "" || e.NodeID == "" {
		return nil, errors.New("envoy bootstrap: group and node id are required")
	}
	metadata := map[string]any{wire.MetadataGroup: e.Group, wire.MetadataInternalTLS: !e.SeparateSSLs}
	if listen := e.listen(); len(listen) > 0 {
		metadata[wire.MetadataListen] = listen
	}
	if e.LogDir != "" {
		metadata[wire.MetadataLogDir] = e.LogDir
	}
	if e.LogDir != "" && e.LogsThroughAgent {
		metadata[wire.MetadataLogsThroughAgent] = true
	}
	if len(e.Labels) > 0 {
		metadata[wire.MetadataLabels] = node.LabelMetadata(e.Labels)
	}
	if e.AgentSocket != "" {
		metadata[wire.MetadataAgent] = true
	}
	if e.PerType {
		metadata[wire.MetadataCluster] = xdsCluster
	}
	if !e.Started.IsZero() {
		metadata[wire.MetadataStarted] = e.Started.Unix()
	}
	meta, err := structpb.NewStruct(metadata)
	if err != nil {
		return nil, fmt.Errorf("envoy bootstrap: %w", err)
	}
	servers, err := e.servers()
	if err != nil {
		return nil, err
	}
	apiType := corev3.ApiConfigSource_DELTA_GRPC
	if e.SotW {
		apiType = corev3.ApiConfigSource_GRPC
	}
	api := &corev3.ApiConfigSource{
		ApiType:                   apiType,
		TransportApiVersion:       corev3.ApiVersion_V3,
		SetNodeOnFirstMessageOnly: true,
		GrpcServices: []*corev3.GrpcService{{
			TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
				EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{
					ClusterName: xdsCluster,
					// Envoy waits longer after each try, up to half a minute, and forgets
					// that with the next response only; to one that comes back and has
					// everything a server has nothing to say.
					RetryPolicy: &corev3.RetryPolicy{RetryBackOff: &corev3.BackoffStrategy{
						BaseInterval: durationpb.New(500 * time.Millisecond), MaxInterval: durationpb.New(5 * time.Second),
					}},
				},
			},
		}},
		// Bounds what an Envoy that refuses everything can send, far above
		// what acknowledgements need.
		RateLimitSettings: &corev3.RateLimitSettings{
			MaxTokens: wrapperspb.UInt32(1000),
			FillRate:  wrapperspb.Double(200),
		},
	}
	source := &corev3.ConfigSource{ResourceApiVersion: corev3.ApiVersion_V3}
	dynamic := &bootstrapv3.Bootstrap_DynamicResources{CdsConfig: source, LdsConfig: source}
	if e.PerType {
		source.ConfigSourceSpecifier = &corev3.ConfigSource_ApiConfigSource{ApiConfigSource: api}
	} else {
		source.ConfigSourceSpecifier = &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}}
		dynamic.AdsConfig = api
	}
	overload, err := e.overloadManager()
	if err != nil {
		return nil, err
	}
	runtime, err := layeredRuntime()
	if err != nil {
		return nil, err
	}
	clusters := []*clusterv3.Cluster{servers}
	if e.AgentSocket != "" {
		clusters = append(clusters, e.agent(servers))
	}
	admin := &bootstrapv3.Admin{Address: socketAddress("127.0.0.1", e.AdminPort)}
	if e.AdminSocket != "" {
		// Readiness and draining must also work at the connection limit.
		admin = &bootstrapv3.Admin{Address: pipeAddress(e.AdminSocket, 0o600), IgnoreGlobalConnLimit: true}
	} else if e.AdminPort != 0 {
		clusters = append(clusters, e.quiet())
	}
	b := &bootstrapv3.Bootstrap{
		Node:             &corev3.Node{Id: e.NodeID, Cluster: e.Group, Metadata: meta},
		Admin:            admin,
		DynamicResources: dynamic,
		LayeredRuntime:   runtime,
		OverloadManager:  overload,
		// A worker builds its copy of a cluster, with the balancer, only when it first uses it.
		ClusterManager: &bootstrapv3.ClusterManager{EnableDeferredClusterCreation: true},
		StaticResources: &bootstrapv3.Bootstrap_StaticResources{
			Clusters: clusters,
		},
	}
	if err := e.reportTraffic(b); err != nil {
		return nil, err
	}
	e.boundStats(b)
	if err := boundDNS(b); err != nil {
		return nil, err
	}
	if e.TTLGuard {
		guardByTTL(b)
	}
	return b, addInternalTLS(b)
}

// linesOfHeaders is a runtime guard that must be off. With it a condition holds if any line of a repeated header
// matches, so a client could add the value that is exempt from a guard. APISIX compares the joined lines.
const linesOfHeaders = "envoy.reloadable_features.match_headers_individually"

// layeredRuntime lifts Envoy's limit on regular expressions, which three UUIDs reach:
// a virtual host with a longer one would be refused, with all that changes in it. RE2
// takes linear time whatever the expression. The admin layer is there by default.
func layeredRuntime() (*bootstrapv3.LayeredRuntime, error) {
	values, err := structpb.NewStruct(map[string]any{"re2.max_program_size.error_level": 1 << 20, forwardedResets: "0", linesOfHeaders: "0"})
	if err != nil {
		return nil, fmt.Errorf("envoy bootstrap: %w", err)
	}
	return &bootstrapv3.LayeredRuntime{Layers: []*bootstrapv3.RuntimeLayer{
		{Name: "static", LayerSpecifier: &bootstrapv3.RuntimeLayer_StaticLayer{StaticLayer: values}},
		{Name: "admin", LayerSpecifier: &bootstrapv3.RuntimeLayer_AdminLayer_{AdminLayer: &bootstrapv3.RuntimeLayer_AdminLayer{}}},
	}}, nil
}

func (e Envoy) listen() map[string]any {
	listen := map[string]any{}
	if e.ListenAddress != "" {
		listen["address"] = e.ListenAddress
	}
	if e.HTTPPort != 0 {
		listen["http_port"] = e.HTTPPort
	}
	if e.HTTPSPort != 0 {
		listen["https_port"] = e.HTTPSPort
	}
	return listen
}

// servers is the static cluster of muster's servers.
func (e Envoy) servers() (*clusterv3.Cluster, error) {
	if len(e.Servers) == 0 {
		return nil, errors.New("envoy bootstrap: no xDS server")
	}
	kind := clusterv3.Cluster_STATIC
	endpoints := make([]*endpointv3.LbEndpoint, len(e.Servers))
	for i, s := range e.Servers {
		address, err := e.serverAddress(s)
		if err != nil {
			return nil, err
		}
		if host := address.GetSocketAddress(); host != nil {
			if _, err := netip.ParseAddr(host.GetAddress()); err != nil {
				kind = clusterv3.Cluster_STRICT_DNS
			}
		}
		endpoints[i] = &endpointv3.LbEndpoint{
			HostIdentifier: &endpointv3.LbEndpoint_Endpoint{
				Endpoint: &endpointv3.Endpoint{Address: address},
			},
		}
	}
	// Without ADS, Envoy has a stream for each certificate and upstream. Only the server may limit
	// them: it would not learn of those that Envoy holds back or opens on another connection.
	var anyNumber *wrapperspb.UInt32Value
	var breakers *clusterv3.CircuitBreakers
	if e.PerType {
		anyNumber = wrapperspb.UInt32(math.MaxInt32)
		breakers = &clusterv3.CircuitBreakers{
			Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{MaxRequests: anyNumber, MaxPendingRequests: anyNumber}},
		}
	}
	http2, err := anypb.New(&httpv3.HttpProtocolOptions{
		UpstreamProtocolOptions: &httpv3.HttpProtocolOptions_ExplicitHttpConfig_{
			ExplicitHttpConfig: &httpv3.HttpProtocolOptions_ExplicitHttpConfig{
				ProtocolConfig: &httpv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{
					Http2ProtocolOptions: &corev3.Http2ProtocolOptions{
						MaxConcurrentStreams: anyNumber,
						// Notices a server that went away without a word. Any frame restarts the timeout, and
						// on a slow link frames are up to eight seconds apart.
						ConnectionKeepalive: &corev3.KeepaliveSettings{
							Interval: durationpb.New(30 * time.Second),
							Timeout:  durationpb.New(10 * time.Second),
						},
					},
				},
			},
		},
	})
	if err != nil {
		return nil, fmt.Errorf("envoy bootstrap: %w", err)
	}
	cluster := &clusterv3.Cluster{
		Name:                 xdsCluster,
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: kind},
		// A name such as localhost may have addresses of both kinds and a server at one.
		DnsLookupFamily: clusterv3.Cluster_ALL,
		// With the TLS handshake, which takes three round trips on a slow link.
		ConnectTimeout:  durationpb.New(5 * time.Second),
		CircuitBreakers: breakers,
		LoadAssignment: &endpointv3.ClusterLoadAssignment{
			ClusterName: xdsCluster,
			Endpoints:   []*endpointv3.LocalityLbEndpoints{{LbEndpoints: endpoints}},
		},
		TypedExtensionProtocolOptions: map[string]*anypb.Any{
			"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": http2,
		},
	}
	if e.PerType && len(endpoints) > 1 {
		e.oneAtATime(cluster, endpoints)
	}
	if e.TLS != nil {
		if cluster.TransportSocket, err = e.TLS.transportSocket(e.Servers); err != nil {
			return nil, err
		}
	}
	return cluster, nil
}

func (e Envoy) serverAddress(s string) (*corev3.Address, error) {
	host, portText, err := net.SplitHostPort(s)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if err == nil && portErr == nil && port != 0 && host != "" {
		return socketAddress(host, int(port)), nil
	}
	path, ok := strings.CutPrefix(s, "unix:")
	if !ok || path == "" {
		return nil, fmt.Errorf("envoy bootstrap: xDS server %q is not of the form host:port", s)
	}
	if len(e.Servers) > 1 || e.TLS != nil {
		return nil, fmt.Errorf("envoy bootstrap: the socket %q cannot be combined with other xDS servers or with TLS", s)
	}
	return pipeAddress(path, 0), nil
}

// oneAtATime keeps all streams of an Envoy without ADS on the first server that
// is there: what a server knows of a data plane is what its streams there tell.
func (e Envoy) oneAtATime(cluster *clusterv3.Cluster, endpoints []*endpointv3.LbEndpoint) {
	cluster.LoadAssignment.Endpoints = nil
	for i, ep := range endpoints {
		cluster.LoadAssignment.Endpoints = append(cluster.LoadAssignment.Endpoints, &endpointv3.LocalityLbEndpoints{
			Priority: uint32(i), LbEndpoints: []*endpointv3.LbEndpoint{ep},
		})
	}
	cluster.HealthChecks = []*corev3.HealthCheck{{
		Timeout: durationpb.New(2 * time.Second), Interval: durationpb.New(2 * time.Second),
		// The first checks come before the first stream, and would be a minute apart.
		NoTrafficInterval:  durationpb.New(2 * time.Second),
		UnhealthyThreshold: wrapperspb.UInt32(1), HealthyThreshold: wrapperspb.UInt32(1),
		HealthChecker: &corev3.HealthCheck_TcpHealthCheck_{TcpHealthCheck: &corev3.HealthCheck_TcpHealthCheck{}},
	}}
}

func (t *TLS) transportSocket(servers []string) (*corev3.TransportSocket, error) {
	if err := t.check(); err != nil {
		return nil, err
	}
	// Data planes' certificates chain to the same CA, so the name must fit too.
	names := make([]*tlsv3.SubjectAltNameMatcher, len(servers))
	for i, s := range servers {
		host, _, err := net.SplitHostPort(s)
		if err != nil {
			return nil, fmt.Errorf("envoy bootstrap: %w", err)
		}
		kind := tlsv3.SubjectAltNameMatcher_DNS
		if addr, err := netip.ParseAddr(host); err == nil {
			kind, host = tlsv3.SubjectAltNameMatcher_IP_ADDRESS, addr.String() // as Envoy writes it
		}
		names[i] = &tlsv3.SubjectAltNameMatcher{
			SanType: kind,
			Matcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: host}},
		}
	}
	if t.ServerID != "" {
		names = []*tlsv3.SubjectAltNameMatcher{{
			SanType: tlsv3.SubjectAltNameMatcher_URI,
			Matcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: t.ServerID}}},
		}}
	}
	common := &tlsv3.CommonTlsContext{
		TlsParams: &tlsv3.TlsParameters{
			TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
			TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
		},
		AlpnProtocols: []string{"h2"},
	}
	t.secrets(common, names)
	body, err := anypb.New(&tlsv3.UpstreamTlsContext{AutoHostSni: true, CommonTlsContext: common})
	if err != nil {
		return nil, fmt.Errorf("envoy bootstrap: %w", err)
	}
	return &corev3.TransportSocket{
		Name:       "envoy.transport_sockets.tls",
		ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: body},
	}, nil
}

// pipeAddress is a Unix socket. The mode applies to one that Envoy creates.
func pipeAddress(path string, mode uint32) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: path, Mode: mode}}}
}

func socketAddress(host string, port int) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address:       host,
		PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(port)},
	}}}
}
