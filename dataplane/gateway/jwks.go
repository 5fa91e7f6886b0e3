package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"

	"github.com/musterhq/muster/internal/openid"
)

const (
	keysMaxAge = time.Minute // unless the configuration has another
	// keysMinAge limits how often invalid tokens, or a final error, cause a fetch.
	keysMinAge = 5 * time.Second
	keysRetry  = time.Second // after a temporary error
	maxKeys    = 1 << 20     // bytes
)

// jwksSource says where and how often a key set is fetched. Providers with equal sources share the keys.
type jwksSource struct {
	cluster, url    string
	timeout, maxAge time.Duration
}

func jwksSourceOf(m *jwtv3.RemoteJwks) jwksSource {
	at := m.GetHttpUri()
	return jwksSource{at.GetCluster(), at.GetUri(), cmp.Or(at.GetTimeout().AsDuration(), time.Second), cmp.Or(m.GetCacheDuration().AsDuration(), keysMaxAge)}
}

// remoteKeys caches a key set. The last good one stays in use while the server fails.
type remoteKeys struct {
	jwksSource

	mu       sync.Mutex
	keys     *jose.JSONWebKeySet
	asked    time.Time     // when the last fetch ended
	interval time.Duration // from then to the next
	fetching chan struct{} // closed when the running fetch ends; nil without one
}

// get returns the keys, nil if there are none yet. unknown is set if none of the last keys verified the
// token. Only requests that need newer keys wait for a fetch.
func (r *remoteKeys) get(x *exchange, unknown bool) *jose.JSONWebKeySet {
	r.mu.Lock()
	keys, age := r.keys, x.gw.now().Sub(r.asked)
	if r.fetching == nil && (age >= r.interval || (unknown && age >= keysMinAge)) {
		r.fetching = make(chan struct{})
		ctx, g, t := x.on.upgrades, x.gw, x.table // not the request's context: others use the result
		g.tasks.Go(func() { r.refresh(ctx, g, t) })
	}
	fetching := r.fetching
	r.mu.Unlock()
	idle := age > r.maxAge+r.timeout // no request caused a fetch in time, so a key may be long withdrawn
	if fetching == nil || (keys != nil && !unknown && !idle) {
		return keys
	}
	select {
	case <-fetching:
	case <-x.in.Context().Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys
}

func (r *remoteKeys) refresh(ctx context.Context, g *Gateway, t *table) {
	keys, err := r.fetch(ctx, t)
	if err != nil {
		err = fmt.Errorf("signing keys: %w", err)
		g.log.Warn("cannot fetch the JWKS", "cluster", r.cluster, "error", err)
	}
	g.plugins.ReportDependency(openid.Plugin, r.url, err)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.keys, r.interval = &jose.JSONWebKeySet{Keys: keys}, r.maxAge
	case openid.Final(err):
		r.interval = min(keysMinAge, r.maxAge)
	default:
		r.interval = keysRetry
	}
	close(r.fetching)
	r.asked, r.fetching = g.now(), nil
}

func (r *remoteKeys) fetch(ctx context.Context, t *table) ([]jose.JSONWebKey, error) {
	u, err := url.Parse(r.url)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	body, err := t.askProvider(ctx, r.cluster, &http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}, maxKeys)
	if err != nil {
		return nil, err
	}
	return openid.ParseKeys(body)
}

// askProvider is callOut for an identity provider, whose only useful status is 200.
func (t *table) askProvider(ctx context.Context, cluster string, r *http.Request, limit int64) ([]byte, error) {
	resp, body, err := t.callOut(ctx, cluster, r, limit) //nolint:bodyclose // callOut closes it
	if err == nil && resp.StatusCode != http.StatusOK {
		return nil, openid.NewStatusError(resp.StatusCode, body)
	}
	return body, err
}
