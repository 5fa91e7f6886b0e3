package gateway

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/textproto"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// ServeHTTP implements http.Handler.
func (s *listenerServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !s.requests.begin() {
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	defer s.requests.end()
	x := &exchange{w: w, raw: w, in: r, on: s, gw: s.gw, started: s.gw.now(), random: rand.Float64()}
	x.conn, x.room.from = r.Context().Value(clientKey{}).(*clientConn), s.admission
	x.begin()
	defer x.end()
	if _, x.buffered = r.Body.(*http1.BufferedBody); r.ProtoMajor > 1 {
		growStack(0)
		defer r.Body.Close() // frees its window, also if the client does not read the response
		stream := &streamWriter{ResponseWriter: w, x: x}
		defer stream.end()
		x.w = stream
	} else if _, fast := w.(*fastResponse); !fast {
		// Lets the response be sent before the whole body has come.
		_ = http.NewResponseController(w).EnableFullDuplex()
		x.w = respellingWriter{w}
	}
	s.respond(x)
	x.finishBody()
}

// growStack makes the goroutine's stack as large as a request or a TLS handshake needs. Over HTTP/2 each has a new
// goroutine, and a stack is much cheaper to copy while it has few frames. The argument must be 0.
//
//go:noinline
func growStack(i int) byte {
	if i == 0 {
		return 0
	}
	var frame [10 << 10]byte
	frame[i] = 1
	return frame[i/2]
}

// begin counts the request until end.
func (x *exchange) begin() {
	x.conn.begin()
	x.conn.waitFor(headerTimeout) // until there is a route
	x.on.stats.requests.Add(1)
}

func (x *exchange) end() {
	x.body.stop(x.cutBody)
	for _, f := range x.atEnd {
		f()
	}
	x.room.end()
	x.gw.admission.charged.Add(-x.cost)
	x.on.stats.requests.Add(-1)
	x.on.stats.countResponse(x.status)
	x.conn.end()
}

// overloaded answers a request for which there is no memory. It has no body, which could wait for flow control.
var overloaded = &reply{status: http.StatusServiceUnavailable, reason: "overload", flags: "OM"}

// admit adds what a routed request will take to its cost, and reports whether there is memory for that.
func (x *exchange) admit() bool {
	cost := requestCost + x.headCost
	if x.in.ContentLength != 0 && !x.buffered {
		cost += max(uploadCost, min(x.in.ContentLength, sizedUploadBuffer))
	}
	if c := x.cluster.cluster; c != nil && c.cfg.transport.http2 {
		cost += upstreamWindow / 4 // few clients are slow, and measurements correct this
	}
	if !x.gw.admission.charge(cost) {
		return false
	}
	x.cost = cost
	return x.chargeWindow()
}

// respond answers a request. It ends the plugins' part, and logs the request, once filters have written the end of the body.
func (s *listenerServer) respond(x *exchange) {
	defer x.log()
	defer func() { x.extended.Done() }()
	s.handle(x)
	if c, ok := x.w.(io.Closer); ok && errors.Is(c.Close(), errBrokenOff) { // other errors say that the client is gone
		x.abort()
	}
}

// handle answers a request.
func (s *listenerServer) handle(x *exchange) {
	r := x.in
	x.method, x.host, x.scheme = r.Method, r.Host, "http"
	if r.TLS != nil {
		x.scheme = "https"
	}
	x.peer = addrPortOf(r.RemoteAddr)
	if l, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); ok {
		x.local = plainAddrPort(l.AddrPort())
	}
	if x.method == http.MethodConnect {
		x.answer(&reply{status: http.StatusNotFound, closing: true}) // no route matches a CONNECT
		return
	}
	if bad := x.refusal(); bad != nil {
		x.answer(bad)
		return
	}
	x.prepareHeaders()
	if bad := s.route(x); bad != nil {
		x.answer(bad)
		return
	}
	defer x.cluster.release()
	x.conn.waitFor(x.writeTimeout())
	if !x.admit() {
		x.answer(overloaded)
		return
	}
	x.startSpan(x.table.listeners[s.name].sampling)
	x.serve()
}

// refusal returns the reply to a request that is invalid or too large, nil for others.
func (x *exchange) refusal() *reply {
	lines, size := headerSize(x.in.Header)
	x.headCost = int64(64*lines + 2*(size+len(x.in.RequestURI)))
	if lines >= maxHeaders || size > maxHeaderBytes {
		return &reply{status: http.StatusRequestHeaderFieldsTooLarge, body: "Request Header Fields Too Large", closing: true}
	}
	if !http1.ValidMethod(x.method) || x.in.ProtoMajor == 1 && !mayNominate(x.in.Header["Connection"]) {
		return badRequest
	}
	// Over HTTP/2 and in an absolute target net/http accepts more than in Host. A slash could select a virtual host of another path.
	if (x.in.ProtoMajor > 1 || x.host != "") && !http1.ValidAuthority(x.host) {
		return badRequest
	}
	return x.parseTarget()
}

// headerSize returns the number of header lines, without Host, and of their bytes.
func headerSize(h http.Header) (lines, size int) {
	for name, values := range h {
		lines += len(values)
		for _, v := range values {
			size += len(name) + len(v)
		}
	}
	return lines, size
}

// maxNominated limits the names in Connection.
const maxNominated = 10

// mayNominate reports whether a client's Connection header is acceptable. It must not name
// headers that identify the client, as they would be removed.
func mayNominate(lines []string) bool {
	n := 0
	for _, line := range lines {
		for name := range strings.SplitSeq(line, ",") {
			n++
			switch name = strings.ToLower(strings.TrimSpace(name)); {
			case name == "host", name == "x-forwarded-for", name == "x-forwarded-host", name == "x-forwarded-proto", strings.HasPrefix(name, ":"):
				return false
			}
		}
	}
	return n < maxNominated
}

// prepareHeaders removes the headers that apply to the client's connection only.
func (x *exchange) prepareHeaders() {
	h := x.in.Header
	if x.in.ProtoMajor == 1 && x.in.ProtoMinor > 0 && hasToken(h["Connection"], "upgrade") {
		x.upgrade = strings.Join(h["Upgrade"], ",")
	}
	if values := h["Cache-Control"]; len(values) == 1 && values[0] == "" {
		delete(h, "Cache-Control") // see http1.FramedConn
	}
	for _, line := range h["Connection"] {
		for name := range strings.SplitSeq(line, ",") {
			if name = strings.TrimSpace(name); !strings.EqualFold(name, "te") && !strings.EqualFold(name, "content-length") {
				h.Del(name)
			}
		}
	}
	x.chunked = x.in.TransferEncoding != nil || h["Transfer-Encoding"] != nil
	removeHopHeaders(h)
	if hasToken([]string{x.upgrade}, "websocket") {
		h["Upgrade"] = []string{"websocket"} // as in Envoy, routes and plugins see it
	}
	delete(h, "Http2-Settings")
	x.expects = http1.FirstValue(h, "Expect") != ""
	delete(h, "Expect") // net/http answers it
	if te := h["Te"]; te != nil {
		delete(h, "Te")
		if hasToken(te, "trailers") {
			h["Te"] = []string{"trailers"}
		}
	}
}

func hasToken(lines []string, token string) bool {
	for _, line := range lines {
		for t := range strings.SplitSeq(line, ",") {
			if strings.EqualFold(strings.TrimSpace(t), token) {
				return true
			}
		}
	}
	return false
}

// chooseUpgrade keeps the first offered protocol that the route or the listener names, and reports
// whether they allow it. Other offers are ignored (RFC 9110, 7.8).
func (x *exchange) chooseUpgrade() bool {
	offers := x.upgrade
	if offers == "" {
		return true
	}
	for offer := range strings.SplitSeq(offers, ",") {
		x.upgrade = strings.TrimSpace(offer)
		kind := strings.ToLower(x.upgrade)
		if f := x.route.forward; f != nil {
			if on, ok := f.upgrades[kind]; ok {
				return on
			}
		}
		if on, ok := x.chain.upgrades[kind]; ok {
			return on
		}
	}
	x.upgrade = ""
	delete(x.in.Header, "Upgrade")
	return true
}

// noRoute answers a request that no route matches.
var noRoute = &reply{status: http.StatusNotFound, reason: "route_not_found", flags: "NR"}

// parseTarget sets path and query as the client sent them, not as net/url decoded them. It
// returns a reply to an invalid target.
func (x *exchange) parseTarget() *reply {
	target := x.in.RequestURI
	if target == "*" && x.method == http.MethodOptions {
		return noRoute
	}
	if !strings.HasPrefix(target, "/") {
		scheme, rest, ok := strings.Cut(target, "://")
		scheme = strings.ToLower(scheme)
		if !ok || x.in.ProtoMajor != 1 || scheme != "http" && scheme != "https" {
			return badRequest // `*`, or the authority of a CONNECT
		}
		if scheme == "https" && x.scheme == "http" {
			return &reply{status: http.StatusForbidden, body: "Forbidden", closing: true}
		}
		if slash := strings.IndexAny(rest, "/?"); slash < 0 {
			target = "/"
		} else if target = rest[slash:]; target[0] == '?' {
			target = "/" + target
		}
	}
	// Conditions on the query could not match a character of which only some bytes are escaped.
	if !utf8.ValidString(target) || strings.ContainsFunc(target, func(c rune) bool { return c == ' ' || http1.IsControl(c) }) {
		return badRequest
	}
	x.path, x.query, x.hasQuery = cutQuery(target)
	x.clientPath = x.path
	return nil
}

// route finds the filter chain, route and cluster of a request in one table, and takes a
// reference to the cluster. It returns a reply if there is no route.
func (s *listenerServer) route(x *exchange) *reply {
	host := x.host
	for {
		x.table = s.gw.table.Load()
		x.path, x.host = x.clientPath, host
		if bad := s.routeIn(x); bad != nil {
			return bad
		}
		if x.cluster.acquire() {
			return nil
		}
		// The cluster was closed in the meantime: route again, in the new table.
	}
}

func (s *listenerServer) routeIn(x *exchange) *reply {
	l, ok := x.table.listeners[s.name]
	if !ok {
		return &reply{status: http.StatusServiceUnavailable, closing: true}
	}
	if x.chain = l.from(x.peer.Addr()).find(x.serverName()); x.chain == nil || !x.conn.verifiedBy(x.table, x.chain) {
		return &reply{status: http.StatusMisdirectedRequest, closing: true}
	}
	if x.in.ProtoMajor == 1 && x.in.ProtoMinor != 1 {
		if !x.chain.http10 || x.in.ProtoMinor != 0 {
			return &reply{status: http.StatusUpgradeRequired, body: "Upgrade Required", closing: true}
		}
		if x.host == "" {
			x.host = x.chain.http10Host
		}
	}
	if !x.normalize() {
		return &reply{status: http.StatusBadRequest, closing: true, reason: "path_normalization_failed"}
	}
	if x.routedPath != "" && x.routedPath != x.fullPath() { // identify has written headers for another listener's normalization
		return &reply{status: http.StatusServiceUnavailable, closing: true}
	}
	x.routedPath = x.fullPath()
	x.identify()

	x.vhost, x.route, x.cluster = nil, nil, clusterUse{}
	x.routeConfig = x.table.routeConfigs[x.chain.routeConfigName]
	found := x.table.domains[x.chain.routeConfigName]
	if x.routeConfig == nil || found == nil {
		return noRoute
	}
	if x.vhost = found.find(x.vhostKey()); x.vhost == nil {
		return noRoute
	}
	if x.route = x.vhost.match(x); x.route == nil {
		return noRoute
	}
	if refusal := x.checkSlashes(found); refusal != nil {
		return refusal
	}
	if x.route.forward != nil {
		x.cluster.name, x.cluster.weighted = x.route.forward.choose()
		x.cluster.cluster, _ = x.table.clusters.Get([]byte(x.cluster.name))
	}
	return x.keepOriginalPath()
}

// serverName returns the SNI of the connection, empty for none.
func (x *exchange) serverName() string {
	if x.in.TLS == nil {
		return ""
	}
	return x.in.TLS.ServerName
}

// vhostKey returns the text that selects the virtual host, in lower case.
func (x *exchange) vhostKey() string {
	if x.routeConfig.vhostHeader == "" {
		return strings.ToLower(x.host)
	}
	v, _ := x.headerValue(x.routeConfig.vhostHeader)
	return strings.ToLower(v)
}

// normalize brings host and path into the form that routes match. It returns false for an
// invalid path.
func (x *exchange) normalize() bool {
	if x.chain.stripDot {
		x.host = stripDot(x.host)
	}
	if x.chain.stripPort {
		x.host = stripPort(x.host)
	}
	if strings.Contains(x.path, "#") || strings.Contains(x.query, "#") {
		return false
	}
	if x.chain.unescapeSlashes && strings.Contains(x.path, "%") {
		x.path = escapedSlashes.Replace(x.path)
	}
	if x.chain.normalizePath {
		path, ok := canonicalPath(x.path)
		if !ok {
			return false
		}
		x.path = path
	}
	if x.chain.mergeSlashes {
		x.path = mergeSlashes(x.path)
	}
	return true
}

// identify sets the client's address and the headers about it, and removes headers that
// Envoy accepts from internal clients only. It acts once for each request.
func (x *exchange) identify() {
	if x.identified {
		return
	}
	x.identified = true
	x.client = x.peer.Addr()
	h := x.in.Header
	if x.chunked { // as in Envoy, only these mutations see the header
		h["Transfer-Encoding"] = x.single("chunked")
		defer delete(h, "Transfer-Encoding")
	}
	x.chain.early.apply(x, h, nil)
	if !x.chain.useRemoteAddress {
		return
	}
	for name := range h {
		if strings.HasPrefix(name, "X-Envoy-") && slices.Contains(internalHeaders, name) {
			delete(h, name)
		}
	}
	delete(h, "X-Forwarded-Client-Cert")
	forwarded := h["X-Forwarded-For"]
	if addr := forwardedAt(forwarded, x.chain.trustedHops); addr.IsValid() {
		x.client = addr
	}
	if !x.chain.skipForwardedFor {
		peer := x.peer.Addr().String()
		if x.peer.Addr().IsLoopback() {
			peer = x.gw.localAddress
		}
		forwarded = append(forwarded, peer)
	}
	if len(forwarded) > 0 {
		h["X-Forwarded-For"] = x.single(strings.Join(forwarded, ","))
	}
	if x.chain.trustedHops == 0 || h["X-Forwarded-Proto"] == nil {
		h["X-Forwarded-Proto"] = x.single(x.scheme)
	}
	h["X-Envoy-External-Address"] = x.single(x.clientText())
	if x.chain.generateRequestID {
		h["X-Request-Id"] = []string{newUUID()}
	}
}

// forwardedAt returns the nth address from the end of X-Forwarded-For. It is invalid if n is
// 0 or there is no address.
func forwardedAt(lines []string, n int) netip.Addr {
	all := strings.Split(strings.Join(lines, ","), ",")
	if n == 0 || n > len(all) {
		return netip.Addr{}
	}
	addr, err := netip.ParseAddr(strings.TrimSpace(all[len(all)-n]))
	if err != nil {
		return netip.Addr{}
	}
	return addr.Unmap().WithZone("")
}

// internalHeaders are the headers that Envoy removes from requests of external clients.
var internalHeaders = canonicalNames(
	"x-envoy-attempt-count", "x-envoy-decorator-operation", "x-envoy-downstream-service-cluster",
	"x-envoy-downstream-service-node", "x-envoy-expected-rq-timeout-ms", "x-envoy-external-address",
	"x-envoy-force-trace", "x-envoy-hedge-on-per-try-timeout", "x-envoy-internal", "x-envoy-ip-tags",
	"x-envoy-is-timeout-retry", "x-envoy-max-retries", "x-envoy-original-host", "x-envoy-original-path",
	"x-envoy-retriable-header-names", "x-envoy-retriable-status-codes", "x-envoy-retry-grpc-on", "x-envoy-retry-on",
	"x-envoy-upstream-alt-stat-name", "x-envoy-upstream-rq-per-try-timeout-ms", "x-envoy-upstream-rq-timeout-alt-response",
	"x-envoy-upstream-rq-timeout-ms", "x-envoy-upstream-stream-duration-ms",
)

func canonicalNames(names ...string) []string {
	for i, n := range names {
		names[i] = textproto.CanonicalMIMEHeaderKey(n)
	}
	return names
}

// statusClientGone is nginx's status for the log of a request that its client has given up.
const statusClientGone = 499

// serve runs the filters and answers.
func (x *exchange) serve() {
	if x.lacksScript() {
		x.answer(&reply{status: http.StatusServiceUnavailable, reason: "script_missing"})
		return
	}
	x.selectFilters()
	if !x.chooseUpgrade() {
		x.answer(&reply{status: http.StatusForbidden, closing: true})
		return
	}
	if x.upgrade != "" && x.in.ContentLength < 0 { // routes for WebSockets do not limit such a body
		x.answer(badRequest)
		return
	}
	for _, f := range x.active {
		r := f.request(x)
		// The end of the context cuts a filter's wait short, so its decision is void. A body that cannot
		// be read ends the context too, but that client gets its refusal.
		if x.route.forward != nil && x.in.Context().Err() != nil && (r == nil || !x.cut.Load()) {
			x.status, x.reason, x.flags = statusClientGone, "downstream_remote_disconnect", failureFlags[errClient]
			x.abort()
		}
		if r != nil {
			x.answer(r)
			return
		}
	}
	x.routing = true
	switch {
	case x.route.direct != nil:
		if x.route.direct.status/100 == 3 {
			x.restorePath() // for Location
		}
		x.answer(x.route.directReply(x))
	case x.route.redirect != nil:
		x.answer(x.route.redirect.reply(x))
	default:
		x.forward()
	}
}

func addrPortOf(s string) netip.AddrPort {
	ap, _ := netip.ParseAddrPort(s) // invalid on failure
	return plainAddrPort(ap)
}

// plainAddrPort removes what would keep an address out of every prefix: a zone, and IPv4 in IPv6.
func plainAddrPort(ap netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(ap.Addr().Unmap().WithZone(""), ap.Port())
}
