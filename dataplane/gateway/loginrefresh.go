package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/musterhq/muster/internal/openid"
)

const (
	// refreshReuse is how long the result of a refresh serves further requests with the old token. A browser sends
	// those until a response has brought it the new cookies.
	refreshReuse = 30 * time.Second
	// maxRefreshResults bounds the results that are kept, each of at most maxSessionBytes.
	maxRefreshResults = 2048
)

// refresh returns the session for a refresh token. The caller must not change it.
func (l *loginRequest) refresh(x *exchange, token string) (*session, error) {
	endpoint := l.GetTokenEndpoint()
	key := sha256.Sum256(fmt.Appendf(nil, "%q", []string{endpoint.GetCluster(), endpoint.GetUri(), l.GetCredentials().GetClientId(), l.clientSecret, token}))
	return x.gw.refreshes.share(x.in.Context(), key, x.gw.now, func() (*session, error) {
		// Not the request's context: the token is spent even if this client leaves, and others need the result.
		s, err := l.ask(x.on.upgrades, x, url.Values{"grant_type": {"refresh_token"}, "refresh_token": {token}})
		if err == nil {
			s.refresh = cmp.Or(s.refresh, token)
		}
		return s, err
	})
}

// refreshKey identifies a refresh token of a client at a provider.
type refreshKey [sha256.Size]byte

// sharedRefreshes redeems a refresh token once for all requests that carry it. A provider that rotates tokens
// refuses a second use, and may end the session for it (RFC 9700, section 4.14.2).
type sharedRefreshes struct {
	mu      sync.Mutex
	running map[refreshKey]*refreshCall // each belongs to a request in progress
	results *simplelru.LRU[refreshKey, *refreshCall]
}

// refreshCall is one request to the provider. Its other fields are set when done is closed.
type refreshCall struct {
	done    chan struct{}
	session *session
	err     error
	until   time.Time // the end of its reuse
}

func newSharedRefreshes() *sharedRefreshes {
	results, _ := simplelru.NewLRU[refreshKey, *refreshCall](maxRefreshResults, nil) // the size is positive
	return &sharedRefreshes{running: map[refreshKey]*refreshCall{}, results: results}
}

// share returns the result of a recent or running call for the key, or else calls redeem. ctx ends only the wait for
// another request's call. If that call fails temporarily, the waiting requests share one more.
func (r *sharedRefreshes) share(ctx context.Context, key refreshKey, now func() time.Time, redeem func() (*session, error)) (*session, error) {
	for retried := false; ; retried = true {
		call, own := r.callFor(key, now())
		if own {
			call.session, call.err = redeem()
			r.finish(key, call, now())
			return call.session, call.err
		}
		select {
		case <-call.done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if call.err == nil || openid.Final(call.err) || retried {
			return call.session, call.err
		}
	}
}

// callFor returns the call that serves a key, and whether it is new, so that the caller must run and finish it.
func (r *sharedRefreshes) callFor(key refreshKey, now time.Time) (call *refreshCall, own bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, oldest, found := r.results.GetOldest(); found && !now.Before(oldest.until); _, oldest, found = r.results.GetOldest() {
		r.results.RemoveOldest()
	}
	if call, found := r.results.Peek(key); found && now.Before(call.until) && now.Unix() < call.session.expires {
		return call, false
	}
	if call = r.running[key]; call != nil {
		return call, false
	}
	call = &refreshCall{done: make(chan struct{})}
	r.running[key] = call
	return call, true
}

func (r *sharedRefreshes) finish(key refreshKey, call *refreshCall, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.running, key)
	if call.err == nil {
		call.until = now.Add(refreshReuse)
		r.results.Add(key, call)
	}
	close(call.done)
}
