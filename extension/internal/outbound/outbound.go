package outbound

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

// Pool holds connections. It is safe for concurrent use.
type Pool struct {
	verified, unverified *http.Transport
	names                names.Resolver
}

// NewPool returns a pool with a resolver of its own. The caller must call Run.
func NewPool() *Pool {
	p := &Pool{}
	p.verified = &http.Transport{
		DialContext: p.names.Dialer(net.Dialer{Control: ttlguard.Lower}), ForceAttemptHTTP2: true,
		MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute, TLSHandshakeTimeout: time.Minute,
	}
	// A request that times out does not close an HTTP/2 connection. After a failover, the next ones would use it too.
	p.verified.HTTP2 = &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second}
	p.unverified = p.verified.Clone()
	p.unverified.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // for ssl_verify: false
	return p
}

// DisableCompression has requests ask for no encoding that their caller has not asked for. It must precede them.
func (p *Pool) DisableCompression() {
	p.verified.DisableCompression, p.unverified.DisableCompression = true, true
}

// Transport returns the transport that verifies certificates, or the one that does not. Neither follows redirects.
func (p *Pool) Transport(verify bool) *http.Transport {
	if verify {
		return p.verified
	}
	return p.unverified
}

// Run closes the idle connections and the resolver when ctx ends.
func (p *Pool) Run(ctx context.Context) {
	<-ctx.Done()
	p.verified.CloseIdleConnections()
	p.unverified.CloseIdleConnections()
	p.names.Close()
}
