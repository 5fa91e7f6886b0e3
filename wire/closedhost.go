package wire

import "google.golang.org/protobuf/encoding/protowire"

// Field numbers of Envoy's VirtualHost, Route, RouteMatch and DirectResponseAction.
const (
	hostName, hostDomains, hostRoutes protowire.Number = 1, 2, 3
	routeMatch, routeDirectResponse   protowire.Number = 1, 7
	routeName                         protowire.Number = 14
	matchPrefix, responseStatus       protowire.Number = 1, 1
)

// ClosedVirtualHost returns an encoded VirtualHost that has the name and domains of another, and responds with
// 503. It replaces a rejected one of which a data plane has no earlier version, whose requests would
// otherwise reach the routes of a wider domain. It returns nil if body has no domains.
func ClosedVirtualHost(body []byte) []byte {
	var closed []byte
	hasDomains := false
	for len(body) > 0 {
		number, kind, n := protowire.ConsumeField(body)
		if n < 0 {
			return nil
		}
		if kind == protowire.BytesType && (number == hostName || number == hostDomains) {
			closed, hasDomains = append(closed, body[:n]...), hasDomains || number == hostDomains
		}
		body = body[n:]
	}
	if !hasDomains {
		return nil
	}
	return appendField(closed, hostRoutes, unavailableRoute())
}

// unavailableRoute returns an encoded Route that responds to every request with 503.
func unavailableRoute() []byte {
	const unavailable = 503
	status := protowire.AppendVarint(protowire.AppendTag(nil, responseStatus, protowire.VarintType), unavailable)
	route := appendField(nil, routeMatch, appendField(nil, matchPrefix, []byte("/")))
	return appendField(route, routeDirectResponse, status)
}

func appendField(to []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(to, number, protowire.BytesType), value)
}
