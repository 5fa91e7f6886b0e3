// Package http1 has all of the gateway's own code that parses HTTP/1, and writes the requests to upstreams. Its
// input comes from clients and upstreams, and is not trusted.
//
// [ReadUsualRequest] and [ReadResponse] are shortcuts for common messages, and leave all others to net/http.
// [FramedConn] refuses the ambiguous framing that net/http would accept. Fuzz tests compare all three with net/http.
package http1
