package node

import (
	"strings"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
)

// Probe is the active check of one address.
type Probe struct {
	// Cluster is the encoded cluster, as the embedded gateway gets it.
	Cluster []byte
	// Endpoint is the node as its cluster lists it, and Address is one of its IP addresses with the port.
	Endpoint *endpointv3.Endpoint
	Address  string
	// Secret returns the encoded secret with a name, or nil.
	Secret func(name string) []byte
}

// TimeoutError returns the error of a probe that has taken longer than its timeout.
func TimeoutError(timeout time.Duration) string { return "timeout after " + timeout.String() }

const namedHandshake = "TLS handshake for "

// HandshakeError returns the error of a probe whose TLS handshake has failed. serverName is empty if the probe had none.
func HandshakeError(serverName, cause string) string {
	if serverName == "" {
		return "TLS handshake without a server name: " + cause
	}
	return namedHandshake + serverName + ": " + cause
}

// WithoutServerName returns the error of a probe without the name that it may have. Nothing else in it comes from the configuration.
func WithoutServerName(probeError string) string {
	if _, cause, found := strings.Cut(probeError, ": "); found && strings.HasPrefix(probeError, namedHandshake) {
		return "TLS handshake: " + cause
	}
	return probeError
}
