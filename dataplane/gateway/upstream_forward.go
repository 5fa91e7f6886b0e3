package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/sleep"
)

// clusterUse is the cluster of a request, with a reference to its connections.
type clusterUse struct {
	*cluster
	name     string
	weighted *weightedCluster // nil unless the route has weighted clusters
	held     bool
}

// acquire takes a reference to the cluster's connections. It returns false if they are
// closed.
func (u *clusterUse) acquire() bool {
	if u.cluster == nil {
		return true
	}
	u.held = u.transport.acquire()
	return u.held
}

func (u *clusterUse) release() {
	if u.held {
		u.transport.release()
	}
}

// outcome is the result of one try.
type outcome struct {
	trip
	host    *host
	resp    *http.Response
	failure error  // errConnect or the like
	cause   string // of failure, for the log; may be empty
}

// forward sends the request to the route's cluster and relays the response.
func (x *exchange) forward() {
	if x.cluster.cluster == nil {
		none := &reply{status: x.route.forward.missingStatus, reason: "cluster_not_found", flags: "NC"}
		if none.status == http.StatusNotFound {
			none.body = x.chain.notFound
		}
		x.answer(none)
		return
	}
	if limit := x.cluster.cfg.maxRequests; limit > 0 && x.cluster.inFlight.Add(1) > limit {
		x.cluster.inFlight.Add(-1)
		x.answer(&reply{status: http.StatusServiceUnavailable, body: resetText("overflow", 0), reason: "upstream_reset_before_response_started{overflow}", flags: "UO"})
		return
	} else if limit > 0 {
		defer x.cluster.inFlight.Add(-1)
	}
	ctx, cancel := context.WithCancelCause(x.in.Context())
	defer cancel(nil)
	x.ctx = ctx
	x.startTimers(cancel)
	defer x.stopTimers()

	x.finalizeRequest()
	x.readRetryHeaders()
	x.mirror()
	x.prepareBody()
	o, attempts := x.tryUntilDone()
	if o == nil {
		x.answer(x.noHost())
		return
	}
	defer o.host.requests.Add(-1)
	defer o.cancel(nil)
	if o.resp != nil { // also beside a failure, if the wait for a retry was cut short
		defer o.resp.Body.Close()
	}
	if o.failure != nil {
		x.answerFailure(o.failure, o.cause, attempts)
		return
	}
	for _, cookie := range x.newCookies {
		o.resp.Header.Add("Set-Cookie", cookie)
	}
	if o.resp.StatusCode == http.StatusSwitchingProtocols {
		x.switchProtocols(o.ctx, o.resp)
		return
	}
	x.relay(o.resp, func() { cancel(nil) })
}

// startTimers arms the route's timeouts.
func (x *exchange) startTimers(cancel context.CancelCauseFunc) {
	f, idle := x.route.forward, x.idleTimeout()
	if f.retry != nil && f.retry.perTryIdle > 0 {
		x.tryIdle = f.retry.perTryIdle
		x.tryTimer = time.AfterFunc(x.tryIdle, func() {
			if end := x.cancelTry.Load(); end != nil {
				(*end)(errPerTry)
			}
		})
	}
	if idle > 0 {
		x.idle = idle
		x.idleTimer = time.AfterFunc(idle, func() { cancel(errIdle) })
	}
	timeout := f.timeout
	if most := x.cluster.cfg.maxDuration; most > 0 && (timeout == 0 || most < timeout) {
		timeout = most
	}
	if timeout > 0 && x.upgrade == "" {
		x.overall = time.AfterFunc(timeout, func() { cancel(errOverall) })
	}
}

func (x *exchange) stopTimers() {
	if x.idleTimer != nil {
		x.idleTimer.Stop()
	}
	if x.tryTimer != nil {
		x.tryTimer.Stop()
	}
	if x.overall != nil {
		x.overall.Stop()
	}
}

// progress resets the idle timeouts.
func (x *exchange) progress() {
	if x.ctx.Err() != nil {
		return
	}
	if x.idleTimer != nil {
		x.idleTimer.Reset(x.idle)
	}
	if x.tryTimer != nil {
		x.tryTimer.Reset(x.tryIdle)
	}
}

// finalizeRequest applies the route's changes to the request.
func (x *exchange) finalizeRequest() {
	h := x.in.Header
	if w := x.cluster.weighted; w != nil {
		w.onRequest.apply(x, h, nil)
	}
	x.route.onRequest.apply(x, h, nil)
	x.vhost.onRequest.apply(x, h, nil)
	x.routeConfig.onRequest.apply(x, h, nil)
	x.span.tell(h)
	f := x.route.forward
	host := x.host
	if f.hostLiteral != "" {
		x.host = f.hostLiteral
	}
	path := x.fullPath()
	x.route.rewritePath(x)
	if x.upgrade != "" {
		h["Connection"], h["Upgrade"] = []string{"Upgrade"}, []string{x.upgrade}
	}
	if x.chain.router.suppressEnvoyHeaders {
		return
	}
	if x.fullPath() != path {
		h["X-Envoy-Original-Path"] = []string{path}
	}
	if x.host != host || f.autoHost {
		h["X-Envoy-Original-Host"] = []string{host}
	}
	if f.timeout > 0 {
		h["X-Envoy-Expected-Rq-Timeout-Ms"] = []string{strconv.FormatInt(f.timeout.Milliseconds(), 10)}
	}
}

// prepareBody keeps the body's beginning, so that it can be sent again.
func (x *exchange) prepareBody() {
	length := x.in.ContentLength
	if x.in.Body == nil || x.in.Body == http.NoBody || length == 0 {
		return
	}
	limit := keepForReconnect
	if x.retryPolicy() != nil {
		limit = cmp.Or(x.route.bodyBuffer, keepForRetry)
	}
	fits, small := length > 0 && length <= int64(limit), length > 0 && length <= http1.MaxDirectBody
	if fits {
		limit = int(length)
	}
	x.body = &replay{src: x.bodySource(), limit: limit, room: &x.room, progress: x.progress, small: small && x.buffered}
	if whole, ok := x.in.Body.(*http1.BufferedBody); ok && fits {
		x.body.held, x.body.end = whole.Unread, io.EOF
	}
	if small && fits && !x.buffered && x.in.ProtoMajor > 1 && !x.expects && x.cluster.transport.direct != nil {
		x.body.prefetch()
		x.body.small = x.body.complete()
	}
}

// tryUntilDone sends the request until an outcome needs no retry. It returns that outcome
// and the number of retries, or nil if there is no host.
func (x *exchange) tryUntilDone() (*outcome, int) {
	policy := x.retryPolicy()
	hash, hashed := hashOf(x.hashPolicies(), x)
	var last *outcome
	var tried []*host
	for attempt := 0; ; attempt++ {
		h := x.pickHost(policy, hash, hashed, tried)
		if h == nil {
			if last != nil {
				return last, attempt - 1
			}
			return nil, 0
		}
		if last != nil {
			x.discard(last)
		}
		tried = append(tried, h)
		last = x.try(h)
		x.observe(last)
		x.countConnection(last)
		if policy == nil || attempt >= x.maxRetries(policy) || !policy.shouldRetry(last, x.resendable) || !x.retryAllowed() {
			return last, attempt
		}
		if !sleep.For(x.ctx, policy.backOff(attempt)) {
			last.failure = x.cancelCause()
			return last, attempt
		}
	}
}

// hashPolicies returns the cluster's or else the route's, as in Envoy.
func (x *exchange) hashPolicies() []hashPolicy {
	if p := x.cluster.cfg.hash; p != nil {
		return p
	}
	return x.route.forward.hash
}

// pickHost picks a host. If the policy says so it avoids those already tried.
func (x *exchange) pickHost(policy *retryPolicy, hash uint64, hashed bool, tried []*host) *host {
	if policy == nil || !policy.otherHost {
		tried = nil
	}
	return x.cluster.set.Load().pickOther(hash, hashed, tried)
}

// retryAllowed reports whether the request may be sent again.
func (x *exchange) retryAllowed() bool {
	return x.ctx.Err() == nil && x.body.rewind()
}

// discard ends a try whose response is not used.
func (x *exchange) discard(o *outcome) {
	if o.resp != nil {
		if x.body.complete() { // or the node could wait for the rest
			_, _ = io.CopyN(io.Discard, o.resp.Body, 64<<10) // so that the connection can be reused
		}
		_ = o.resp.Body.Close()
	}
	o.cancel(nil)
	o.host.requests.Add(-1)
}

// observe feeds outlier detection.
func (x *exchange) observe(o *outcome) {
	switch {
	case o.failure == nil:
		x.cluster.observe(o.host, o.resp.StatusCode)
	case errors.Is(o.failure, errClient), errors.Is(o.failure, errIdle), errors.Is(o.failure, errBody), errors.Is(o.failure, errOverloaded):
	case errors.Is(o.failure, errOverall), errors.Is(o.failure, errPerTry):
		x.cluster.observeFailure(o.host, http.StatusGatewayTimeout)
	default:
		x.cluster.observeFailure(o.host, http.StatusServiceUnavailable)
	}
}

// abandonedAfter is how long a try must have waited for a connection to count as a failure to connect. Most clients
// leave before the connect timeout of a node that drops packets.
const abandonedAfter = 2 * time.Second

// countConnection feeds the health report.
func (x *exchange) countConnection(o *outcome) {
	switch {
	case o.failure == nil, o.sent.Load():
		o.host.countConnected()
	case errors.Is(o.failure, errConnect), errors.Is(o.failure, errTimeout), x.gw.now().Sub(x.tried) >= abandonedAfter:
		o.host.countConnectFailure()
	}
}

// try sends the request to one host.
func (x *exchange) try(h *host) *outcome {
	o := &outcome{host: h}
	o.ctx, o.cancel = x.tryContext()
	h.requests.Add(1)
	x.node, x.tried, x.answered = h.address, x.gw.now(), time.Time{}
	if p := x.route.forward.retry; p != nil && p.perTry > 0 {
		t := time.AfterFunc(p.perTry, func() { o.cancel(errPerTry) })
		defer t.Stop()
	}
	if x.tryTimer != nil {
		x.cancelTry.Store(nil) // the connect timeout applies until there is a connection
		o.connected = func() {
			x.tryTimer.Reset(x.tryIdle)
			x.cancelTry.Store(&o.cancel)
		}
	}
	var resp *http.Response
	ctx, req, err := x.outgoing(o.ctx, h)
	if err == nil {
		resp, err = x.cluster.transport.roundTrip(ctx, req, &o.trip)
	}
	x.progress()
	if err != nil {
		o.failure, o.cause = x.classify(o.ctx, err), causeOf(err)
		return o
	}
	o.resp = resp
	x.answered = x.gw.now()
	if !acceptable(resp, x.cluster.transport.cfg.maxHeaderLines) {
		_ = resp.Body.Close()
		o.resp, o.failure = nil, errProtocol
	}
	return o
}

// tryContext returns the context of a try. It is the exchange's own where nothing else can end
// the try.
func (x *exchange) tryContext() (context.Context, context.CancelCauseFunc) {
	p := x.route.forward.retry
	if (x.body == nil || x.body.small) && x.upgrade == "" && x.cluster.transport.direct != nil && (p == nil || p.perTry == 0 && p.perTryIdle == 0) {
		return x.ctx, func(error) {}
	}
	return context.WithCancelCause(x.ctx)
}

// acceptable reports whether a response may be relayed. A maxLines of 0 is no limit.
func acceptable(resp *http.Response, maxLines int) bool {
	lines := 0
	for name, values := range resp.Header {
		lines += len(values)
		// net/http keeps a blank before the colon in the name, and so has not used the header for the length.
		if trimmed := strings.TrimRight(name, " "); trimmed != name && (strings.EqualFold(trimmed, "Transfer-Encoding") || strings.EqualFold(trimmed, "Content-Length")) {
			return false
		}
	}
	return resp.StatusCode >= http.StatusContinue && (maxLines == 0 || lines <= maxLines)
}

// outgoing returns the request for a host, and the context to send it with.
func (x *exchange) outgoing(ctx context.Context, h *host) (context.Context, *http.Request, error) {
	cfg := &x.cluster.cfg.transport
	if x.path != "" && x.path[0] != '/' || strings.Contains(x.path, " ") || strings.Contains(x.query, " ") {
		return ctx, nil, http1.ErrUnsendable
	}
	u := &url.URL{Scheme: "http", Host: h.address, Opaque: x.path, RawQuery: x.query, ForceQuery: x.hasQuery && x.query == ""}
	if strings.HasPrefix(x.path, "//") {
		// As Opaque, net/http would read a host after the slashes.
		u.Opaque = ""
		u.Path, u.RawPath = x.path, x.path
		if p, err := url.PathUnescape(x.path); err == nil {
			u.Path = p
		}
	}
	host := x.host
	if x.route.forward.autoHost && h.hostname != "" {
		host = h.hostname
	}
	if cfg.tls != nil {
		u.Scheme = "https"
		t := target{address: h.address, serverName: cfg.tls.serverName(host, h.hostname)}
		if t.serverName != "" {
			// The transport pools connections by this name, so it includes the SNI.
			u.Host = poolName(h.address, t.serverName)
			ctx = withTarget(ctx, t)
		}
	}
	req := &http.Request{Method: cmp.Or(x.newMethod, x.method), URL: u, Header: x.in.Header, Host: host}
	if x.in.ProtoMajor > 1 && cfg.http2 {
		req.Trailer = x.in.Trailer // like Envoy, none over HTTP/1.1
	}
	if _, ok := req.Header["User-Agent"]; !ok {
		req.Header["User-Agent"] = []string{""} // or net/http adds its own
	}
	if x.body != nil {
		body, err := x.body.reader(ctx)
		if err != nil {
			return ctx, nil, err
		}
		req.Body, req.ContentLength = body, x.in.ContentLength
		req.GetBody = x.bodyAgain(ctx, cfg.http2)
	}
	return ctx, req, nil
}

// bodyAgain returns the GetBody function, which net/http calls before it repeats a request
// that the endpoint has not processed. Over HTTP/2 net/http would repeat it for a minute at
// the same endpoint. One repetition is enough for a connection that was being closed.
func (x *exchange) bodyAgain(ctx context.Context, http2 bool) func() (io.ReadCloser, error) {
	again := 0
	return func() (io.ReadCloser, error) {
		if again++; http2 && again > 1 {
			return nil, errRefused
		}
		return x.body.reader(ctx)
	}
}

// poolName returns a host:port that is unique to an address and a server name.
func poolName(address, serverName string) string {
	colon := strings.LastIndexByte(address, ':')
	return strings.NewReplacer(":", "-", "[", "", "]", "", "%", "-").Replace(address[:colon]+"."+serverName) + address[colon:]
}
