package dataplane

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/endpoints"
)

// usableServers returns the configured servers without duplicates and URLs. A URL is an error only if no other server is
// left, so that one wrong address does not stop a data plane.
func usableServers(configured []string, log *slog.Logger) ([]string, error) {
	if len(configured) == 0 {
		return nil, ErrNoServers
	}
	var servers []string
	var urls []*url.URL
	for _, server := range configured {
		if u := httpURL(server); u != nil {
			urls = append(urls, u)
		} else if !slices.Contains(servers, server) {
			servers = append(servers, server)
		}
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf("dataplane: server %s is a URL: give its xDS port as HOST:PORT, without %s://", urls[0].Redacted(), urls[0].Scheme)
	}
	for _, u := range urls {
		log.Warn("an address in servers is a URL and is ignored; give its xDS port as HOST:PORT", "address", u.Redacted())
	}
	return servers, nil
}

// httpURL parses a server that is an HTTP or HTTPS URL, and returns nil for any other. gRPC would take the scheme for the
// host, and fail on every attempt.
func httpURL(server string) *url.URL {
	u, err := url.Parse(server)
	if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil
	}
	return u
}

// Servers returns the current servers, in the order given and without URLs.
func (u *Upstream) Servers() []string {
	var servers []string
	if u.current != nil {
		servers = slices.DeleteFunc(slices.Clone(u.current()), func(server string) bool { return httpURL(server) != nil })
	}
	if len(servers) == 0 {
		servers = u.servers
	}
	return slices.Clone(servers)
}

// Addresses returns the servers to try, at least one: those of Servers, with "host:port (ip:port)" for each
// address of a DNS name that has several. Use, Heard, Leave, Status and Hooks name servers in this form.
func (u *Upstream) Addresses(ctx context.Context) []string {
	targets := u.Servers()
	addresses, ok := u.resolved.get(ctx, strings.Join(targets, " "), func() (out []string) {
		for _, e := range endpoints.Resolve(ctx, &u.names, targets) {
			out = append(out, e.String())
		}
		u.forgetOthers(out)
		return out
	})
	if !ok {
		return targets
	}
	return slices.Clone(addresses)
}

// forgetOthers drops what is known of servers that are neither among some addresses nor connected.
func (u *Upstream) forgetOthers(addresses []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	gone := func(server string, _ bool) bool { return u.conns[server] == nil && !slices.Contains(addresses, server) }
	maps.DeleteFunc(u.plain, gone)
	maps.DeleteFunc(u.calm, gone)
}

// Fingerprint changes with the servers and with the client certificate. Earlier failures then say nothing
// about the next attempt, so whoever waits to retry should check it every second.
func (u *Upstream) Fingerprint(ctx context.Context) string {
	fingerprint, _ := u.fingerprint.get(ctx, "", func() string {
		return strings.Join(u.Servers(), " ") + "\n" + string(u.certificate())
	})
	return fingerprint
}

// certificate returns the client certificate of the next connection, in DER; nil if there is none.
func (u *Upstream) certificate() []byte {
	config, err := u.tls()
	if err != nil || config == nil {
		return nil
	}
	var cert *tls.Certificate
	switch {
	case config.GetClientCertificate != nil:
		cert, _ = config.GetClientCertificate(&tls.CertificateRequestInfo{}) // a handshake reports the error
	case len(config.Certificates) > 0:
		cert = &config.Certificates[0]
	}
	if cert == nil || len(cert.Certificate) == 0 {
		return nil
	}
	return cert.Certificate[0]
}

// memoTime is how long a memo keeps a result.
const memoTime = 500 * time.Millisecond

// memo shares recent results among the clients of an Upstream, so that a relay with a thousand groups
// makes no more lookups and probes than one with a few.
type memo[T any] struct {
	turn    chan struct{} // a lock that a caller can stop waiting for
	results map[string]memoResult[T]
}

type memoResult[T any] struct {
	value T
	at    time.Time
}

func newMemo[T any]() memo[T] {
	return memo[T]{make(chan struct{}, 1), map[string]memoResult[T]{}}
}

// get returns the recent result for a key, or computes it. It reports false if ctx ends first.
func (m memo[T]) get(ctx context.Context, key string, compute func() T) (value T, ok bool) {
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	case <-ctx.Done():
		return value, false
	}
	maps.DeleteFunc(m.results, func(_ string, r memoResult[T]) bool { return time.Since(r.at) > memoTime })
	if r, ok := m.results[key]; ok {
		return r.value, true
	}
	computed := compute()
	if ctx.Err() != nil {
		return value, false
	}
	m.results[key] = memoResult[T]{computed, time.Now()}
	return computed, true
}
