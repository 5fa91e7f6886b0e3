package outbound

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

// Pool holds connections. It is safe for concurrent use.
type Pool struct {
	verified, unverified *http.Transport
	names                names.Resolver

	mu   sync.Mutex
	byCA map[string]*http.Transport
}

// maxAuthorities bounds the transports for plugins' own CAs. Beyond it, some requests need a new connection.
const maxAuthorities = 256

// NewPool returns a pool with a resolver of its own. The caller must call Run.
func NewPool() *Pool {
	p := &Pool{byCA: map[string]*http.Transport{}}
	p.verified = &http.Transport{
		DialContext: p.names.Dialer(net.Dialer{Control: ttlguard.Lower}), ForceAttemptHTTP2: true,
		MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute, TLSHandshakeTimeout: time.Minute,
	}
	// A request that times out does not close an HTTP/2 connection. After a failover, the next ones would use it too.
	p.verified.HTTP2 = &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second}
	p.unverified = p.verified.Clone()
	p.unverified.TLSClientConfig = Trust{Verify: false}.Config()
	return p
}

// DisableCompression has requests ask for no encoding that their caller has not asked for. It must precede them.
func (p *Pool) DisableCompression() {
	p.verified.DisableCompression, p.unverified.DisableCompression = true, true
}

// Transport returns a transport that accepts the certificates that trust names. It follows no redirects.
func (p *Pool) Transport(trust Trust) *http.Transport {
	switch {
	case !trust.Verify:
		return p.unverified
	case trust.CA == "":
		return p.verified
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.byCA[trust.CA]; t != nil {
		return t
	}
	for ca, other := range p.byCA {
		if len(p.byCA) < maxAuthorities {
			break
		}
		other.CloseIdleConnections()
		delete(p.byCA, ca)
	}
	t := p.verified.Clone()
	t.TLSClientConfig = trust.Config()
	p.byCA[trust.CA] = t
	return t
}

// Run closes the idle connections and the resolver when ctx ends.
func (p *Pool) Run(ctx context.Context) {
	<-ctx.Done()
	p.verified.CloseIdleConnections()
	p.unverified.CloseIdleConnections()
	p.mu.Lock()
	for _, t := range p.byCA {
		t.CloseIdleConnections()
	}
	p.mu.Unlock()
	p.names.Close()
}
