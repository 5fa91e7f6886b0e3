package console

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/signin"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/idp"
)

const (
	// renewBefore is how long before its expiry an ID token is renewed.
	renewBefore = 30 * time.Second
	// renewInterval is the least time between two attempts to renew a session's ID token.
	renewInterval = 5 * time.Second
	// discoveryLifetime is how long the provider's endpoints are cached, failureLifetime a failure to read them.
	discoveryLifetime, failureLifetime = 5 * time.Minute, 5 * time.Second
	// exchangeLanes bounds the codes that are redeemed at once. Each client address has one lane.
	exchangeLanes = 64
)

// provider signs people in with the authorization code flow and PKCE. Its callers have no credentials yet.
type provider struct {
	settings func() *musterv1.GetIdentityProviderResponse // nil without a provider
	now      func() time.Time
	seed     maphash.Seed
	lanes    [exchangeLanes]chan struct{}

	mu     sync.Mutex // held during a discovery
	of     *musterv1.GetIdentityProviderResponse
	until  time.Time
	http   *http.Client // for the CA in of
	client *signin.Client
	err    error
}

func newProvider(settings func() *musterv1.GetIdentityProviderResponse, now func() time.Time) *provider {
	p := &provider{settings: settings, now: now, seed: maphash.MakeSeed()}
	for i := range p.lanes {
		p.lanes[i] = make(chan struct{}, 1)
	}
	return p
}

// discover returns a client with a redirect URL, or a gRPC status.
func (p *provider) discover(ctx context.Context, callback string) (signin.Client, error) {
	if p.settings == nil {
		return signin.Client{}, status.Error(codes.FailedPrecondition, "this server has no identity provider: use an API key, or set its oidc_file")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if settings := p.settings(); !p.now().Before(p.until) || !proto.Equal(settings, p.of) {
		if p.http == nil || settings.GetCa() != p.of.GetCa() {
			p.http = idp.HTTPClient(settings.GetCa())
		}
		// Other callers get the result too, so this one must not be able to cancel it.
		p.client, p.err = signin.Discover(oidc.ClientContext(context.WithoutCancel(ctx), p.http), settings)
		p.of, p.until = settings, p.now().Add(discoveryLifetime)
		if p.err != nil {
			p.until = p.now().Add(failureLifetime)
		}
	}
	if p.err != nil {
		return signin.Client{}, signInFailure(p.err)
	}
	client := *p.client
	client.Config.RedirectURL, client.Options = callback, slices.Clone(client.Options)
	return client, nil
}

// signInFailure converts an error of the provider to a gRPC status.
func signInFailure(err error) error {
	if refusal, ok := refused(err); ok {
		return status.Errorf(codes.Unauthenticated, "the identity provider refused the sign-in: %s %s", refusal.ErrorCode, refusal.ErrorDescription)
	}
	return status.Errorf(codes.Unavailable, "cannot sign in at the identity provider: %v", err)
}

// refused returns the provider's decision in an error, which a retry does not change.
func refused(err error) (*oauth2.RetrieveError, bool) {
	e, ok := errors.AsType[*oauth2.RetrieveError](err)
	return e, ok && e.ErrorCode != "" && e.Response.StatusCode < 500
}

// authorizationURL returns the provider's sign-in page.
func (p *provider) authorizationURL(ctx context.Context, callback, state, verifier string) (string, error) {
	c, err := p.discover(ctx, callback)
	if err != nil {
		return "", err
	}
	page := c.Config.AuthCodeURL(state, append(c.Options, oauth2.S256ChallengeOption(verifier))...)
	if err := idp.CheckURL(page); err != nil {
		return "", signInFailure(err)
	}
	return page, nil
}

// exchange redeems an authorization code for the client at an IP address.
func (p *provider) exchange(ctx context.Context, address, callback, code, verifier string) (credential, error) {
	c, err := p.discover(ctx, callback)
	if err != nil {
		return nil, err
	}
	lane := p.lanes[maphash.String(p.seed, address)%exchangeLanes]
	select {
	case lane <- struct{}{}:
		defer func() { <-lane }()
	case <-ctx.Done():
		return nil, signInFailure(ctx.Err())
	}
	p.mu.Lock()
	t := &tokens{config: c.Config, http: p.http, now: p.now}
	p.mu.Unlock()
	if err := t.take(c.Config.Exchange(oidc.ClientContext(ctx, t.http), code, oauth2.VerifierOption(verifier))); err != nil {
		return nil, signInFailure(err)
	}
	return t.current, nil
}

// tokens are a person's tokens.
type tokens struct {
	config oauth2.Config
	http   *http.Client
	now    func() time.Time

	mu               sync.Mutex // held during a renewal: a refresh token may work only once
	id, refresh      string
	expires, renewed time.Time
}

func (t *tokens) take(response *oauth2.Token, err error) error {
	t.renewed = t.now()
	if err != nil {
		return err
	}
	t.refresh = response.RefreshToken
	t.id, t.expires, err = signin.IDToken(response)
	return err
}

// current is the credential of the person's session.
func (t *tokens) current(ctx context.Context) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := t.now(); t.refresh != "" && t.expires.Sub(now) < renewBefore && now.Sub(t.renewed) >= renewInterval {
		// An interrupted request could use up the refresh token and lose its successor.
		ctx := oidc.ClientContext(context.WithoutCancel(ctx), t.http)
		err := t.take(t.config.TokenSource(ctx, &oauth2.Token{RefreshToken: t.refresh}).Token())
		if _, final := refused(err); final || t.id == "" {
			t.id, t.refresh = "", ""
		}
	}
	switch {
	case t.now().Before(t.expires):
		return t.id, nil
	case t.refresh == "":
		return "", nil
	}
	return "", fmt.Errorf("the identity provider at %s does not renew the sign-in", t.config.Endpoint.TokenURL)
}
