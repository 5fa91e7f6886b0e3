package compile

import (
	"strings"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// Names of the resources that every group has, and of things inside them.
const (
	ListenerHTTP  = "http"
	ListenerHTTPS = "https"
	// streamPrefix begins the names of other listeners, and of the clusters of stream routes.
	streamPrefix = "stream/"
	// RouteConfig is the name of the one RouteConfiguration.
	RouteConfig = "muster"
	// CatchAll is the name of the virtual host that takes what no other takes.
	CatchAll = wire.CatchAll
	// externalAddress is the header in which Envoy keeps the client's address. No client
	// can write it.
	externalAddress = "x-envoy-external-address"
	// RemoteAddrKey is the filter state that holds the peer's address, which the routes of
	// earlier versions match.
	RemoteAddrKey = "muster.remote_addr"
	// FilterChainKey is the filter state that holds the name of the filter chain.
	FilterChainKey = "muster.filter_chain"
	// ListenerKey is the filter state that holds the id of the listener.
	ListenerKey = "muster.listener"
	// portKey is the filter state that holds the port of the listener, as the group has it.
	portKey = plugin.PortKey
	// ClientCertificates is the HTTP filter that keeps hosts whose clients need a
	// certificate from being reached through the handshake of another host.
	ClientCertificates = "client-certificates"
)

// barred writes a path as part of a virtual host's name. Envoy takes for the
// route configuration's name everything before the last slash, so that a name
// may hold only one. Node paths are lower-cased, so `%7C` cannot collide.
var barred = strings.NewReplacer("/", "|", "|", "%7C")

// virtualHostName names the virtual host of a node; path is "" for the root.
func virtualHostName(host, path string) string {
	if path == "" {
		path = "/"
	}
	return RouteConfig + "/" + host + barred.Replace(path)
}

// Names of clusters.
func serviceCluster(serviceID string) string { return "service/" + serviceID }
func namedCluster(serviceID, upstream string) string {
	return "service/" + serviceID + "/" + upstream
}
func streamCluster(routeID string) string      { return streamPrefix + routeID }
func routeCluster(routeID string) string       { return "route/" + routeID }
func upstreamCluster(upstreamID string) string { return "upstream/" + upstreamID }

// lower lower-cases ASCII only, as Envoy does for a virtual host's key.
func lower(s string) string {
	for i := 0; i < len(s); i++ {
		if c := s[i]; 'A' <= c && c <= 'Z' {
			b := []byte(s)
			for ; i < len(b); i++ {
				if 'A' <= b[i] && b[i] <= 'Z' {
					b[i] += 'a' - 'A'
				}
			}
			return string(b)
		}
	}
	return s
}

// reversed turns a host round, so that hosts of one domain share a prefix.
func reversed(host string) string {
	b := []byte(host)
	for i, j := 0, len(b)-1; i < j; i, j = i+1, j-1 {
		b[i], b[j] = b[j], b[i]
	}
	return string(b)
}
