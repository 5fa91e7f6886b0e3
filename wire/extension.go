package wire

import "time"

// How Envoy and the embedded gateway reach the plugins that are written in Go.
const (
	// AgentCluster is the cluster of an Envoy's bootstrap that leads to its agent's socket.
	AgentCluster = "muster_agent"
	// MetadataAgent is true in the node's metadata of an Envoy with that cluster.
	MetadataAgent = "muster.agent"
	// ExtensionSecrets begins the names of the secrets that hold configurations, as JSON.
	// `<plugin>/<id>` follows.
	ExtensionSecrets = "secret/extension/"
	// CredentialSecrets is the same for consumers' credentials, which alone need no agent.
	CredentialSecrets = "secret/credential/"
	// CredentialNames begins the names of empty secrets. The rest is a header or query parameter from which a plugin reads
	// credentials, in lower case and escaped as in a query. Loggers redact it.
	CredentialNames = "secret/credential-name/"
	// RouteStep and GlobalStep begin the keys of a call's gRPC metadata. A plugin's [Instance] follows,
	// and the value is the id of its configuration.
	RouteStep, GlobalStep = "muster-route-", "muster-global-"
	// ExtensionFilter is the ext_proc filter that makes the call.
	ExtensionFilter = "extension"
	// AccessFilter makes the call for plugins that run after restrictions.
	AccessFilter = "extension-access"
	// PeerCertHeader holds the client's verified certificate as URL-encoded PEM, and SNIHeader the server
	// name of the handshake, for client-cert-auth.
	PeerCertHeader, SNIHeader = PrivateHeaderPrefix + "peer-cert", PrivateHeaderPrefix + "sni"
	// UserHeader holds the user that htpasswd-auth has admitted, for proxy-cache and chash.
	UserHeader = PrivateHeaderPrefix + "user"
	// PluginAnswered is the reason that logs give for the answer of a plugin.
	PluginAnswered = "plugin_answered"
	// MaxCallTime is how long Envoy waits for an agent that has asked for more time.
	MaxCallTime = 3 * time.Minute
	// MaxBody is the length of the longest request body that a plugin can read without BodyLimitKey, in bytes.
	MaxBody = 1 << 20
	// BodyLimitKey is the key of a call's gRPC metadata by which a route allows longer bodies. Its
	// value is a decimal number of bytes, at most MaxLargeBody.
	BodyLimitKey = "muster-body-limit"
	// MaxLargeBody bounds what Envoy holds of one request for plugins, in bytes.
	MaxLargeBody = 256 << 20
)
