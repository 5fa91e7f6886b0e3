package gateway

import (
	"crypto/sha256"
	"crypto/tls"
	"strings"
	"sync"
	"time"
)

// cipherSuites returns the suites of TLS 1.2 for clients and upstreams. They are Envoy's; Go's add CBC with SHA-1.
func cipherSuites() []uint16 {
	return []uint16{
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
	}
}

// byServerName chooses a certificate as Envoy does: the first that the client supports of those with its server name, then of
// those with the wildcard above it. crypto/tls would try all in order, and still does if none fits.
func byServerName(certificates []tls.Certificate) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	index := map[string][]*tls.Certificate{}
	for i, c := range certificates {
		for _, name := range c.Leaf.DNSNames {
			name = strings.ToLower(name)
			index[name] = append(index[name], &certificates[i])
		}
	}
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		name := strings.ToLower(hello.ServerName)
		_, parent, _ := strings.Cut(name, ".")
		for _, key := range [...]string{name, "*." + parent} {
			for _, c := range index[key] {
				if hello.SupportsCertificate(c) == nil {
					return c, nil
				}
			}
		}
		return nil, nil
	}
}

// ticketLife is Envoy's shortest lifetime of a session. Go's is a week.
const ticketLife = 2 * time.Hour

// tickets encrypts the session tickets of one certificate, so that a session resumes neither with another
// certificate nor after this one was replaced. The zero value is ready.
type tickets struct {
	mu    sync.Mutex
	keys  *tls.Config // only for its ticket keys
	since time.Time
}

// protect makes a server's configuration use the tickets.
func (t *tickets) protect(cfg *tls.Config) {
	cfg.WrapSession = func(cs tls.ConnectionState, s *tls.SessionState) ([]byte, error) {
		return t.current().EncryptTicket(cs, s)
	}
	cfg.UnwrapSession = func(ticket []byte, cs tls.ConnectionState) (*tls.SessionState, error) {
		return t.current().DecryptTicket(ticket, cs)
	}
}

// current replaces the keys every ticketLife, which ends all their sessions.
func (t *tickets) current() *tls.Config {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.keys == nil || time.Since(t.since) >= ticketLife {
		t.keys, t.since = &tls.Config{MinVersion: tls.VersionTLS12}, time.Now()
	}
	return t.keys
}

// sessionsWith returns the part of a cache for the sessions that were opened with a client certificate. A resumed
// session keeps the certificate of its first handshake, so an upstream would not see a renewal.
func sessionsWith(cache tls.ClientSessionCache, certificates []tls.Certificate) tls.ClientSessionCache {
	if len(certificates) == 0 {
		return cache
	}
	digest := sha256.Sum256(certificates[0].Certificate[0])
	return prefixedSessions{cache, string(digest[:])}
}

type prefixedSessions struct {
	cache  tls.ClientSessionCache
	prefix string
}

func (p prefixedSessions) Get(key string) (*tls.ClientSessionState, bool) {
	return p.cache.Get(p.prefix + key)
}

func (p prefixedSessions) Put(key string, s *tls.ClientSessionState) { p.cache.Put(p.prefix+key, s) }
