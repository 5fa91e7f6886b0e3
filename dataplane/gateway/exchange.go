package gateway

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"net/textproto"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/catalog"
)

// exchange is one request with its response. It belongs to the goroutine that serves the
// request.
type exchange struct {
	w       http.ResponseWriter // filters wrap it
	raw     http.ResponseWriter // as the server made it
	conn    *clientConn
	in      *http.Request // Header is the request's own and is modified in place
	on      *listenerServer
	gw      *Gateway
	table   *table // the configuration that serves the request
	chain   *filterChain
	started time.Time
	random  float64 // of [0, 1), by which routes share requests out

	routeConfig *routeConfig
	vhost       *virtualHost
	route       *route
	cluster     clusterUse // of a route that forwards

	method, scheme, host string
	path, query          string // path without the query; query without the '?'
	hasQuery             bool
	routedPath           string         // normalized and with the query, before any rewrite
	clientPath           string         // as the client wrote it, without the query
	upstreamPath         string         // empty unless the route forwards clientPath
	peer                 netip.AddrPort // of the connection
	local                netip.AddrPort
	client               netip.Addr // the client's address, behind trusted proxies
	identified           bool       // identify has run
	real                 netip.Addr // the client's as the plugin real-ip says
	upgrade              string     // the protocol that the client requests in Upgrade
	upgraded             bool       // the connection was taken over from net/http
	expects              bool       // the client waits for `100 Continue` before it sends the body
	chunked              bool       // the request came with Transfer-Encoding
	buffered             bool       // the body came as a http1.BufferedBody

	limits limitStage
	quota  shownQuota

	active    []activeFilter    // the filters that are on, in order
	routing   bool              // all of them let the request pass
	metadata  map[string]string // that filters note for later ones, by filter and key
	status    int               // of the answer, once it is known
	newMethod string            // for the upstream, unless empty
	newBody   *string           // replaces the answer's, unless nil
	oldStatus int               // the status that response-rewrite has replaced, or 0
	pseudo    [1]string         // backs headerValues of pseudo headers
	values    []string          // room for single
	accessLogFields
	counted bool  // by the plugin prometheus
	span    *span // nil unless the route has its requests traced

	headCost, cost int64 // estimates of memory: for the head, and all that was charged
	room           bodyMemory
	unheld         *reply // why holdBody has failed, unless the body is too large or malformed
	atEnd          []func()

	extended *extension.Request // nil unless plugins of package extension see the request
	// upgradeRefused is set if one of them has replaced the upstream's 101.
	upgradeRefused bool

	// While forwarding.
	ctx       context.Context // ends with the client or a timeout
	body      *replay         // nil without a body
	cut       atomic.Bool     // cutBody has run
	truncated bool            // the upstream's body ended with an error while the client waited for it
	idle      time.Duration
	idleTimer *time.Timer
	tryIdle   time.Duration
	tryTimer  *time.Timer // ends the current try
	cancelTry atomic.Pointer[context.CancelCauseFunc]
	overall   *time.Timer
	// newCookies are the Set-Cookie values that hash policies have made for the response.
	newCookies []string
	// resendable is set when the request may arrive twice without harm.
	resendable bool
	retries    int // the request's own limit of retries; negative for the policy's
}

// headerName returns the form in which a header is looked up: pseudo headers in
// lower case, others canonical.
func headerName(name string) string {
	if strings.HasPrefix(name, ":") {
		return strings.ToLower(name) // a format may say :AUTHORITY
	}
	if strings.EqualFold(name, "host") {
		return ":authority"
	}
	return textproto.CanonicalMIMEHeaderKey(name)
}

// headerValues returns the values of a request header or pseudo header. The slice
// is valid until the next call.
func (x *exchange) headerValues(name string) []string {
	switch name {
	case ":method":
		x.pseudo[0] = cmp.Or(x.newMethod, x.method)
	case ":path":
		x.pseudo[0] = x.fullPath()
	case ":authority":
		x.pseudo[0] = x.host
	case ":scheme":
		x.pseudo[0] = x.scheme
	default:
		return x.in.Header[name]
	}
	return x.pseudo[:]
}

// headerValue returns the value of a request header. Of a repeated header it is the
// first line, as in Envoy's formats and rate limits.
func (x *exchange) headerValue(name string) (string, bool) {
	if values := x.headerValues(name); len(values) > 0 {
		return values[0], true
	}
	return "", false
}

// single returns the values of a header that has one. Many share an allocation.
func (x *exchange) single(value string) []string {
	if len(x.values) == 0 {
		x.values = make([]string, 12)
	}
	one := x.values[:1:1]
	one[0], x.values = value, x.values[1:]
	return one
}

// clientText returns the client's address.
func (x *exchange) clientText() string {
	if text, _, _ := strings.Cut(x.in.RemoteAddr, ":"); x.client == x.peer.Addr() && strings.Contains(text, ".") {
		return text // net/http has written it
	}
	return x.client.String()
}

// fullPath returns the path with the query.
func (x *exchange) fullPath() string {
	if !x.hasQuery {
		return x.path
	}
	return x.path + "?" + x.query
}

// cookie returns the first cookie of a name, without the quotes around its value.
func (x *exchange) cookie(name string) (string, bool) {
	return catalog.Cookie(x.in.Header["Cookie"], name)
}

// filterState returns the address that set_filter_state wrote under a key: that of the
// connection's peer.
func (x *exchange) filterState(key string) (netip.Addr, bool) {
	for _, k := range x.chain.stateKeys {
		if k == key {
			return x.peer.Addr(), true
		}
	}
	return netip.Addr{}, false
}
