package routing

import (
	"iter"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
)

// Matcher finds the routes of a request. It sends nothing and runs no filter. It fails for a
// configuration that it does not support.
type Matcher func(Config, Request) (Match, error)

// Config holds the encoded xDS resources that decide a request's route.
type Config struct {
	Listener, RouteConfiguration []byte
	// VirtualHosts yields by name at least those that may take a route key, which is a host and a path in lower case.
	// They may lack routes that match no request with that key.
	VirtualHosts func(key string) iter.Seq2[string, []byte]
}

// Match is the result of a Matcher.
type Match struct {
	// NoChain is set if the listener closes the connection. No other field is set then.
	NoChain bool
	// ProxyProtocol is set if connections must begin with a header of the PROXY protocol.
	ProxyProtocol bool
	// Certificate names the secret that serves a TLS connection.
	Certificate string
	// ClientCertificate is set if the handshake requires one.
	ClientCertificate bool
	// Rejected is the status of a request that is refused before routing, otherwise 0.
	Rejected int
	// AmbiguousSlashes is set if wire.SlashesScript refuses the request. Routes is empty then.
	AmbiguousSlashes bool
	// Host and Path are normalized. Host is in lower case and has no port.
	Host, Path string
	// VirtualHost is the name of the one that was searched.
	VirtualHost string
	// Routes has one entry, unless routes divide such requests at random or none matches.
	Routes []Route
	// Meets reports whether the request meets further conditions. It is nil with NoChain or Rejected.
	Meets func(*routev3.RouteMatch) bool
}

// Route is a route that matches.
type Route struct {
	*routev3.Route
	// Share is the part of such requests that it takes, from 0 to 1.
	Share float64
	// Status is that of a route that responds itself, otherwise 0.
	Status int
	// RefusesUpgrade is set if the request asks for an upgrade that the route does not allow.
	RefusesUpgrade bool
	// UpstreamPath is the path after the route's rewrite.
	UpstreamPath string
}
