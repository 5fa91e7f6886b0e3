package wire

// TypePrefix begins every type URL.
const TypePrefix = "type.googleapis.com/"

// Type URLs of the resources that a muster control plane serves.
const (
	ClusterType            = TypePrefix + "envoy.config.cluster.v3.Cluster"
	EndpointType           = TypePrefix + "envoy.config.endpoint.v3.ClusterLoadAssignment"
	ListenerType           = TypePrefix + "envoy.config.listener.v3.Listener"
	RouteConfigurationType = TypePrefix + "envoy.config.route.v3.RouteConfiguration"
	VirtualHostType        = TypePrefix + "envoy.config.route.v3.VirtualHost"
	ExtensionConfigType    = TypePrefix + "envoy.config.core.v3.TypedExtensionConfig"
	SecretType             = TypePrefix + "envoy.extensions.transport_sockets.tls.v3.Secret"
	// ManifestType is the type of the resource that lists what a revision consists of.
	ManifestType = TypePrefix + "muster.v1.Manifest"
	// RelayedType is what relays subscribe to: every resource of a group, of all types and
	// views, under a [RelayedName]. The resources in the responses have their own types.
	RelayedType = TypePrefix + "muster.v1.Relayed"
)

const (
	// KeyFilter is the extension configuration that checks API keys.
	KeyFilter = "key-auth"
	// KeyShardPrefix begins the names of those that KeyFilter refers to in a group with many keys.
	KeyShardPrefix = KeyFilter + "/"
	// LimitShardPrefix begins the names of the extension configurations that hold the local limits of routes.
	LimitShardPrefix = "limits/"
	// LimitFilter begins the names of the extension configurations that hold these limits in a group that has not been upgraded to shards.
	LimitFilter = "limit-count"
	// AllLimits is the shard in which a filter chain counts the routes of such a group, after a step back.
	AllLimits = LimitShardPrefix + "all"
)

// AEADCiphers is the name of an empty secret. While a group has it, embedded gateways use Envoy's cipher suites. Nothing
// refers to it, so no Envoy asks for it.
const AEADCiphers = "tls/aead-ciphers"

// CORS is the key of the route metadata that holds the values of CORS response headers, by their names.
const CORS = "cors"
