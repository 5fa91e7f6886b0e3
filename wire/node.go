package wire

import (
	"strings"

	"google.golang.org/protobuf/types/known/structpb"
)

// RelayAgent is the user agent name of relays and agents.
const RelayAgent = "muster-relay"

// GatewayAgent is the user agent name of the embedded gateway.
const GatewayAgent = "muster-gateway"

// WholeRevisions is the entry in node.client_features of a data plane that applies
// revisions whole, by their Manifests: the order of responses does not matter to it.
const WholeRevisions = "muster.whole-revisions"

// Keys of a node's metadata.
const (
	// MetadataGroup holds the gateway group; node.cluster stands in for it.
	MetadataGroup = "muster.group"
	// MetadataVersion holds the version that a muster client has in service, as
	// Version.String writes it.
	MetadataVersion = "muster.version"
	// MetadataLabels holds the data plane's labels, a map of strings. Steps of rollouts select by them.
	MetadataLabels = "muster.labels"
	// MetadataListen says where the data plane listens.
	MetadataListen = "muster.listen"
	// MetadataLogDir is an Envoy's directory for the files of the plugin file-logger.
	MetadataLogDir = "muster.log_dir"
	// MetadataLogsThroughAgent is true for an Envoy that prints the lines of those files, for its agent to write.
	MetadataLogsThroughAgent = "muster.logs_through_agent"
	// MetadataStarted is when the data plane's process started, in Unix seconds. Of two processes with one
	// node id the later one took over; the other ends soon.
	MetadataStarted = "muster.started"
	// MetadataCluster names the cluster that an Envoy without ADS asks.
	MetadataCluster = "muster.xds_cluster"
	// MetadataInternalTLS is true for an Envoy whose bootstrap has [InternalTLSCluster].
	MetadataInternalTLS = "muster.internal_tls"
	// MetadataMaxSeries is how many counters, and how many histograms, of request metrics an Envoy keeps. It
	// also says that the bootstrap's eviction interval suits these metrics.
	MetadataMaxSeries = "muster.max_series"
	// MetadataSlowStats is true for an Envoy that exports its statistics less often than every 5 seconds, and so
	// too late for the figures of a watch.
	MetadataSlowStats = "muster.slow_stats"
	// MetadataClient is [ClientGRPC] for a proxyless gRPC client: not every such client
	// has a user agent that says gRPC.
	MetadataClient = "muster.client"
	// MetadataRelayedClients says for which clients a relay's stream is: [ClientGRPC], or,
	// without it, all others.
	MetadataRelayedClients = "muster.relay.clients"

	ClientGRPC = "grpc"
)

const (
	// InternalTLS names Envoy's internal listener that serves HTTP for all certificates of the listener https.
	InternalTLS = "muster_tls"
	// InternalTLSCluster names the bootstrap's cluster that leads to [InternalTLS], and the statistics of
	// the TCP proxy in between. It is short because the filter chain of each certificate repeats it.
	InternalTLSCluster = "_t"
	// InternalTLSPrefix begins the names of the internal listeners of other listeners with TLS.
	InternalTLSPrefix = InternalTLS + "/"
	// InternalClusterPrefix begins the names of the discovered clusters that lead to internal listeners.
	// They are no upstreams, and only Envoys use them.
	InternalClusterPrefix = InternalTLSCluster + "/"
	// CalloutPrefix begins the names of the clusters for URLs that plugins have data planes call. The URL's
	// scheme and host follow.
	CalloutPrefix = "callout/"
	// CollectorPrefix replaces CalloutPrefix in the names of the clusters that get spans and access logs by OTLP.
	CollectorPrefix = CalloutPrefix + "otlp/"
)

// CutCallout returns the name of a cluster without its CalloutPrefix or CollectorPrefix, and whether it has one.
func CutCallout(cluster string) (string, bool) {
	if origin, found := strings.CutPrefix(cluster, CollectorPrefix); found {
		return origin, true
	}
	return strings.CutPrefix(cluster, CalloutPrefix)
}

// SharedFilters is the name of the only filter in a chain that has the filters of the chain before it.
// Servers, relays and agents replace it for Envoys. Gateways and caches know it by its text.
const SharedFilters = "shared filters need a relay or agent of level 4"

// SharedManager is [SharedFilters] for the chains with a client CA, and those of other listeners than https.
const SharedManager = "shared filters need a relay or agent of level 7"

// Node is an envoy.config.core.v3.Node, as far as GroupOf reads it.
type Node interface {
	GetCluster() string
	GetMetadata() *structpb.Struct
}

// GroupOf returns the gateway group that a node names; empty when it names none.
func GroupOf(node Node) string {
	if group := node.GetMetadata().GetFields()[MetadataGroup].GetStringValue(); group != "" {
		return group
	}
	return node.GetCluster()
}

// ChoosesServer is the client feature of a data plane that balances itself over its servers, so that
// a server need not ask it to move.
const ChoosesServer = "muster.chooses-server"

// Successor is the client feature of the first stream of a process that takes over from another one of the
// same data plane. That it replaces the other's stream is no sign of a duplicate node id.
const Successor = "muster.successor"
