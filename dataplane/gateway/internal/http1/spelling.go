package http1

import (
	"net/http"
	"strings"
)

// spelling returns how a canonical header name is written. Names are case-insensitive, but some programs compare
// them with the spelling of their specification, and the SDKs of object stores take the keys of metadata from them.
func spelling(name string) string {
	switch name {
	case "Etag":
		return "ETag"
	case "Www-Authenticate":
		return "WWW-Authenticate"
	case "Content-Md5":
		return "Content-MD5"
	case "Soapaction":
		return "SOAPAction"
	}
	if rest, ok := strings.CutPrefix(name, "Sec-Websocket-"); ok {
		return "Sec-WebSocket-" + rest
	}
	if strings.HasPrefix(name, "X-Amz-Meta-") || strings.HasPrefix(name, "X-Goog-Meta-") || strings.HasPrefix(name, "X-Ms-Meta-") {
		return strings.ToLower(name)
	}
	return name
}

// Respell gives the names in h the spelling that [AppendHeader] writes, for net/http to send. The result of
// h.Get is then undefined until restore is called.
func Respell(h http.Header) (restore func()) {
	var changed []string
	for name := range h {
		if spelling(name) != name {
			changed = append(changed, name)
		}
	}
	for _, name := range changed {
		h[spelling(name)] = h[name]
		delete(h, name)
	}
	return func() {
		for _, name := range changed {
			h[name] = h[spelling(name)]
			delete(h, spelling(name))
		}
	}
}

// TransportHeader returns a copy of a request's headers with which http.Transport writes what [AppendRequest] writes.
// The copy shares the values.
func TransportHeader(req *http.Request) http.Header {
	h := make(http.Header, len(req.Header)+1)
	for name, values := range req.Header {
		h[spelling(name)] = values
	}
	if req.Body == nil && !expectsBody(req.Method) && h["Content-Length"] != nil {
		h["content-length"] = []string{"0"} // net/http ignores the canonical name
	}
	return h
}

// expectsBody reports whether requests with a method have a Content-Length even without a body (RFC 9110, 8.6).
func expectsBody(method string) bool {
	return method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch
}
