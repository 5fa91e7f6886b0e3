package gateway

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
)

// transportConfig says how connections to a cluster are made. It is immutable.
type transportConfig struct {
	http2          bool
	tls            *upstreamTLS // nil for plaintext
	autoSNI        bool
	idleTimeout    time.Duration
	connectTimeout time.Duration
	maxRequests    int64  // per HTTP/1.1 connection; 0 is no limit
	maxHeaderBytes int64  // of an answer; 0 is net/http's limit
	maxHeaderLines int    // of an answer; 0 is no limit
	fingerprint    string // equal for configurations that connect the same way
}

func (t *transportConfig) same(o *transportConfig) bool {
	return t.fingerprint != "" && t.fingerprint == o.fingerprint
}

// fingerprintOf returns the deterministic encoding of a message, empty if that fails.
func fingerprintOf(m proto.Message) string {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return ""
	}
	return string(b)
}

// transport is the connections to a cluster. Versions of a cluster that connect the same way
// share it. It is closed when the last of them and the last request have released it.
type transport struct {
	cfg    *transportConfig
	rt     *http.Transport
	direct *direct         // for requests with a small body or none; nil for others than plaintext HTTP/1.1
	checks *http.Transport // for active checks
	refs   atomic.Int64
	cancel context.CancelFunc
}

const (
	// maxIdlePerHost limits the idle HTTP/1.1 connections to an endpoint.
	maxIdlePerHost = 512
	// pingInterval is how long an HTTP/2 upstream may be silent before it has to answer a ping.
	pingInterval = 30 * time.Second
	// upstreamWindow is how much of a response an HTTP/2 upstream may send ahead of the client.
	upstreamWindow = 512 << 10
)

func (g *Gateway) newTransport(cfg *transportConfig) *transport {
	ctx, cancel := context.WithCancel(g.ctx)
	t := &transport{cfg: cfg, cancel: cancel}
	t.refs.Store(1)
	t.rt = g.newRoundTripper(ctx, cfg, true)
	if !cfg.http2 && cfg.tls == nil && canPeek {
		t.direct = newDirect(cfg, dialer{gw: g, lifetime: ctx, timeout: cfg.connectTimeout, traffic: true})
	}
	t.checks = g.newRoundTripper(ctx, cfg, false)
	return t
}

func (g *Gateway) newRoundTripper(ctx context.Context, cfg *transportConfig, traffic bool) *http.Transport {
	var protocols http.Protocols
	alpn := []string(nil)
	switch {
	case cfg.http2 && cfg.tls != nil:
		protocols.SetHTTP2(true)
		alpn = []string{"h2"}
	case cfg.http2:
		protocols.SetUnencryptedHTTP2(true)
	default:
		protocols.SetHTTP1(true)
	}
	if cfg.tls != nil && len(cfg.tls.common.alpn) > 0 {
		alpn = cfg.tls.common.alpn
	}
	d := dialer{gw: g, lifetime: ctx, timeout: cfg.connectTimeout, tls: cfg.tls, alpn: alpn, watched: !cfg.http2, traffic: traffic}
	return &http.Transport{
		DialContext:         d.dial,
		DialTLSContext:      d.dial,
		Protocols:           &protocols,
		MaxIdleConnsPerHost: maxIdlePerHost,
		IdleConnTimeout:     cfg.idleTimeout,
		DisableCompression:  true,

		MaxResponseHeaderBytes: cfg.maxHeaderBytes,
		WriteBufferSize:        16 << 10,
		ReadBufferSize:         16 << 10,
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: g.pingInterval, PingTimeout: g.pingInterval / 2, WriteByteTimeout: 2 * g.pingInterval,
			MaxReceiveBufferPerStream: upstreamWindow, MaxReadFrameSize: 16 << 10,
		},
	}
}

// acquire adds a reference. It returns false if the transport is closed.
func (t *transport) acquire() bool {
	for {
		n := t.refs.Load()
		if n == 0 {
			return false
		}
		if t.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// release removes a reference. The last one closes the transport.
func (t *transport) release() {
	if t.refs.Add(-1) > 0 {
		return
	}
	t.cancel()
	if t.direct != nil {
		t.direct.close()
	}
	t.rt.CloseIdleConnections()
	t.checks.CloseIdleConnections()
}

// closeIdleUpstreams frees the memory and descriptors of all idle connections to upstreams.
func (g *Gateway) closeIdleUpstreams() {
	g.table.Load().clusters.Root().Walk(func(_ []byte, c *cluster) bool {
		if c.transport.direct != nil {
			c.transport.direct.closeIdle()
		}
		c.transport.rt.CloseIdleConnections()
		return false
	})
}
