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
	direct *direct // for requests with a small body or none; nil for others than plaintext HTTP/1.1
	refs   atomic.Int64
	cancel context.CancelFunc
}

const (
	// maxIdlePerHost limits the idle HTTP/1.1 connections to an endpoint.
	maxIdlePerHost = 512
	// deadPeerLimit is how long the machine of an HTTP/2 upstream may acknowledge nothing. All requests share one connection, and their
	// timeouts do not close it. Pings cannot tell, because gRPC servers end all calls of a client that pings while they are silent.
	deadPeerLimit = 20 * time.Second
	// frameTimeout is how long an HTTP/2 upstream may take no byte of a frame.
	frameTimeout = time.Minute
	// upstreamWindow is how much of a response an HTTP/2 upstream may send ahead of the client.
	upstreamWindow = 512 << 10
)

func (g *Gateway) newTransport(cfg *transportConfig) *transport {
	ctx, cancel := context.WithCancel(g.ctx)
	t := &transport{cfg: cfg, cancel: cancel}
	t.refs.Store(1)
	d := dialer{gw: g, lifetime: ctx, timeout: cfg.connectTimeout, tls: cfg.tls, traffic: true}
	t.rt = newRoundTripper(d, cfg)
	if !cfg.http2 && cfg.tls == nil && canPeek {
		t.direct = newDirect(cfg, d)
	}
	return t
}

// newRoundTripper returns a transport with the protocol and the limits of cfg, and the TLS of d.
func newRoundTripper(d dialer, cfg *transportConfig) *http.Transport {
	var protocols http.Protocols
	switch {
	case cfg.http2 && d.tls != nil:
		protocols.SetHTTP2(true)
		d.alpn = []string{"h2"}
	case cfg.http2:
		protocols.SetUnencryptedHTTP2(true)
	default:
		protocols.SetHTTP1(true)
	}
	if d.tls != nil && len(d.tls.common.alpn) > 0 {
		d.alpn = d.tls.common.alpn
	}
	d.watched, d.http2 = !cfg.http2, cfg.http2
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
			WriteByteTimeout: frameTimeout, MaxReceiveBufferPerStream: upstreamWindow, MaxReadFrameSize: 16 << 10,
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
