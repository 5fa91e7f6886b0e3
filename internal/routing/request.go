package routing

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/http/httpguts"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxRequest bounds the method, URL and headers of a request, in bytes.
const maxRequest = 128 << 10

// maxHost bounds the Host and the server name, in bytes: the longest DNS name with a dot and a port.
const maxHost = 260

// defaultClient is in a range for documentation (RFC 5737), which no configuration should trust.
const defaultClient = "192.0.2.1"

// Request is an HTTP/1.1 request without a body.
type Request struct {
	Method string
	TLS    bool
	// ServerName is the SNI; empty without TLS and for an IP address.
	ServerName string
	// Host is the Host header, and Target the path and query as they are sent.
	Host, Target string
	// Headers are the other headers, each as name and value.
	Headers [][2]string
	Client  netip.Addr
	// Port is the one that the client connects to; 0 if the URL has none.
	Port uint16
	// Listener is the id of the listener; empty to select it by Port and TLS.
	Listener string
}

// FieldError is an invalid field of a trace request. It does not quote the value, which may hold a
// credential.
type FieldError struct{ Field, Reason string }

func (e *FieldError) Error() string { return e.Field + " " + e.Reason }

// Parse reads the request to trace. The error is a *FieldError.
func Parse(m *musterv1.TraceRequestRequest) (Request, error) {
	size := len(m.GetMethod()) + len(m.GetUrl())
	for _, h := range m.GetHeaders() {
		size += len(h)
	}
	if size > maxRequest {
		return Request{}, &FieldError{"url", fmt.Sprintf("and headers must have at most %d bytes together", maxRequest)}
	}
	if !utf8.ValidString(m.GetUrl() + " " + strings.Join(m.GetHeaders(), " ")) {
		return Request{}, &FieldError{"url", "and headers must be valid UTF-8"}
	}
	r := Request{Method: cmp.Or(m.GetMethod(), "GET"), Listener: m.GetListener()}
	if !httpguts.ValidHeaderFieldName(r.Method) { // both are tokens
		return Request{}, &FieldError{"method", "must be an HTTP method, such as GET"}
	}
	if !r.setURL(m.GetUrl()) {
		return Request{}, &FieldError{"url", "must be an http or https URL with a host and without a user name, such as https://api.example.com/orders"}
	}
	client, err := netip.ParseAddr(cmp.Or(m.GetClientAddress(), defaultClient))
	if err != nil {
		return Request{}, &FieldError{"client_address", "must be an IP address"}
	}
	r.Client = client
	for i, line := range m.GetHeaders() {
		name, value, found := strings.Cut(line, ":")
		value = strings.Trim(value, " \t")
		switch {
		case !found || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
			return Request{}, &FieldError{fmt.Sprintf("headers[%d]", i), "must have the form `Name: value`"}
		case !strings.EqualFold(name, "host"):
			r.Headers = append(r.Headers, [2]string{name, value})
		case !validHost(value):
			return Request{}, &FieldError{fmt.Sprintf("headers[%d]", i), "is not a valid Host"}
		default:
			r.Host = value
		}
	}
	return r, nil
}

func validHost(host string) bool {
	return host != "" && len(host) <= maxHost && httpguts.ValidHostHeader(host)
}

// setURL reports whether the URL is valid. The target is not decoded: routing must see the client's
// spelling, also an invalid one.
func (r *Request) setURL(text string) bool {
	text, _, _ = strings.Cut(text, "#")
	scheme, authority, _ := strings.Cut(text, "://")
	r.Target = "/"
	if at := strings.IndexAny(authority, "/?"); at >= 0 {
		authority, r.Target = authority[:at], "/"+strings.TrimPrefix(authority[at:], "/")
	}
	u, err := url.Parse(scheme + "://" + authority)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" || u.User != nil || !validHost(authority) {
		return false
	}
	port, err := strconv.ParseUint(cmp.Or(u.Port(), "0"), 10, 16)
	r.TLS, r.Host, r.Port = u.Scheme == "https", authority, uint16(port)
	if _, notIP := netip.ParseAddr(u.Hostname()); r.TLS && notIP != nil {
		r.ServerName = strings.TrimSuffix(u.Hostname(), ".")
	}
	return err == nil
}
