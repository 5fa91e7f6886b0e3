//go:build e2e

package e2e

// nginxDifference is a known difference between a data plane and nginx.
type nginxDifference struct {
	// pattern is a regular expression for "PLANE CELL ASPECT: VALUE, nginx: VALUE".
	pattern string
	reason  string
	// race marks a difference that depends on timing. Any other must occur, so that the list does not go stale.
	race bool
}

// nginxDifferences lists where a data plane may differ from nginx. A hang cannot be listed.
func nginxDifferences() []nginxDifference {
	return []nginxDifference{
		{pattern: `.* \S+/(dies-first|dies-last|refuses/\S+|untrusted/\S+|mutual/\S+) client: 503, nginx: 502`, reason: "A node without a response gives Envoy's status."},
		{pattern: `.* connect/silent/\S+ client: 503, nginx: 504`, reason: "A connect timeout gives Envoy's status."},
		{pattern: `gateway \S+/original-dots (client: 400|node: nothing), .*`, reason: "The node might resolve the dots differently than the guards did."},
		{pattern: `.* \S+/post-without-length node: .* length 0, 0 bytes, .*`, reason: "RFC 9110 (8.6) advises the length, and some servers respond with 411 without it."},
		{pattern: `.* \S+/refuses-first client: 413, nginx: 502`, reason: "nginx drops the response if a write to the node fails first.", race: true},
		{pattern: `.* time/distant-upload trips: at most 16, nginx: more than 16`, reason: "Without request buffering, nginx has a window of 64 KiB."},

		{pattern: `gateway \S+/odd-spelling spelling: .*`, reason: "Only the names in one table keep their spelling; others are canonical."},
		{pattern: `gateway h2/\S+ spelling: .*`, reason: "HTTP/2 has no spelling. nginx leaves the names in lower case, and the gateway spells them as usual."},
		{pattern: `gateway h1/tls/get-zero spelling: .*`, reason: "net/http writes this length only under another spelling."},
		{pattern: `gateway \S+/h2/zero/\S+ node: no body.*`, reason: "net/http cannot send this length over HTTP/2, which only gRPC nodes get."},
		{pattern: `gateway h1/\S+/no-content-with-length (response|spelling): \[\].*`, reason: "RFC 9110 (8.6) forbids a length in a 204."},
		{pattern: `gateway h1/\S+/not-modified (response|spelling): \[\].*`, reason: "A length in a 304 is optional, and net/http removes it."},

		{pattern: `envoy\S+ \S+/original-\S+ (client: 503|node: nothing), .*`, reason: "Envoy keeps no copy of the original path, and closes the route."},
		{pattern: `envoy\S+ \S+ spelling: [^A-Z]*, nginx: .*`, reason: "Envoy writes all names in lower case."},
		{pattern: `envoy\S+ \S+/webdav node: .* length 0, 0 bytes, .*`, reason: "Envoy adds a length for methods that it does not know to have no body."},
		{pattern: `envoy\S+ \S+/no-content-with-(length|chunks) client: 502, .*`, reason: "Envoy refuses a 204 that announces a body, as RFC 9110 and 9112 forbid one."},
		{pattern: `envoy\S+ connect/mutual/\S+ cause: logged false, .*`, reason: "Envoy logs an alert after the handshake as a closed connection.", race: true},
		{pattern: `envoy\S+ (h1|tls)/\S+/large/\S+ client: cut, .*`, reason: "Envoy does not read the rest of a body after its response.", race: true},
		{pattern: `envoy\S+ \S+/refuses-first client: 503, .*`, reason: "Envoy drops the response if a write to the node fails first.", race: true},
	}
}
