package idp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

const (
	// The provider's keys are fetched again after keysMaxAge, so that a withdrawn one stops working,
	// and for a token that none fits after keysMinAge, so that strangers cannot load the provider.
	// oidc.RemoteKeySet has neither limit.
	keysMinAge, keysMaxAge = 5 * time.Second, 5 * time.Minute
	// keysRetry replaces keysMaxAge after a fetch has failed.
	keysRetry = 30 * time.Second
	// maxToken bounds an ID token, in bytes.
	maxToken = 64 << 10
)

// These quote nothing of the token: they go into logs and audit records.
var (
	errInvalid = errors.New("the ID token is not valid: its signature, issuer or audience is wrong")
	errExpired = errors.New("the ID token has expired")
	errNoKeys  = errors.New("this server cannot fetch the identity provider's keys; see its log")
)

// Provider is the identity provider of a server. Its methods may be called concurrently.
type Provider struct {
	// Report, if set before the first call, gets the outcome of each fetch of the keys.
	Report func(issuer string, err error)

	path   string
	now    func() time.Time
	logger *slog.Logger

	file     atomic.Pointer[file]
	keys     atomic.Pointer[keys]
	fetching singleflight.Group
	names    names.Resolver
}

// keys are the last good signing keys of an issuer.
type keys struct {
	issuer string
	set    *oidc.StaticKeySet // nil if there were none yet
	asked  time.Time
	failed bool // the last fetch did
}

// New reads the file. It does not ask the provider: a server must start without it.
func New(path string, now func() time.Time, logger *slog.Logger) (*Provider, error) {
	f, err := readFile(path)
	if err != nil {
		return nil, err
	}
	p := &Provider{path: path, now: now, logger: logger}
	p.file.Store(f)
	p.keys.Store(&keys{})
	return p, nil
}

// Run reads the file every interval and keeps the provider's keys current, until ctx ends. The last
// good ones of both stay in use.
func (p *Provider) Run(ctx context.Context, interval time.Duration) error {
	var fetcher sync.WaitGroup // apart, so that blocking a person does not wait for a slow provider
	defer fetcher.Wait()
	fetcher.Go(func() { every(ctx, interval, func() { p.refresh(ctx, p.file.Load(), keysMaxAge) }) })
	logged := ""
	every(ctx, interval, func() {
		if f, err := readFile(p.path); err == nil {
			p.file.Store(f)
			logged = ""
		} else if err.Error() != logged {
			p.logger.Error("oidc_file changed but cannot be used, keeping the last good one", "error", err)
			logged = err.Error()
		}
	})
	return nil
}

// every calls do at once and then at intervals, until ctx ends.
func every(ctx context.Context, interval time.Duration, do func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		do()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// Client returns what a program needs to get an ID token.
func (p *Provider) Client() *musterv1.GetIdentityProviderResponse {
	f := p.file.Load()
	return &musterv1.GetIdentityProviderResponse{
		Issuer: f.Issuer, ClientId: f.ClientID, ClientSecret: f.ClientSecret, Scopes: f.Scopes, Parameters: f.Parameters, Ca: f.ca,
	}
}

// Identify returns the person whom an ID token names. They may have no role.
func (p *Provider) Identify(ctx context.Context, token string) (auth.Identity, error) {
	if len(token) > maxToken {
		return auth.Identity{}, fmt.Errorf("the ID token is longer than %d bytes", maxToken)
	}
	f, known := p.file.Load(), p.keys.Load()
	claims, err := p.verify(ctx, f, known, token)
	if err != nil && !errors.Is(err, errExpired) {
		p.refresh(context.WithoutCancel(ctx), f, keysMinAge) // other callers wait for it, too
		if newer := p.keys.Load(); newer != known {
			claims, err = p.verify(ctx, f, newer, token)
		}
	}
	if err != nil {
		return auth.Identity{}, err
	}
	return f.person(claims)
}

func (p *Provider) verify(ctx context.Context, f *file, k *keys, token string) (claims map[string]any, err error) {
	if k.issuer != f.Issuer || k.set == nil {
		return nil, errNoKeys
	}
	verified, err := oidc.NewVerifier(f.Issuer, k.set, &oidc.Config{ClientID: f.ClientID, Now: p.now, SupportedSigningAlgs: []string{
		oidc.RS256, oidc.RS384, oidc.RS512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.EdDSA,
	}}).Verify(ctx, token)
	if _, expired := errors.AsType[*oidc.TokenExpiredError](err); expired {
		return nil, errExpired
	}
	if err != nil || verified.Claims(&claims) != nil {
		return nil, errInvalid
	}
	return claims, nil
}

// refresh fetches the keys, unless the provider was asked less than age ago.
func (p *Provider) refresh(ctx context.Context, f *file, age time.Duration) {
	_, _, _ = p.fetching.Do("", func() (any, error) {
		next := *p.keys.Load()
		if next.issuer != f.Issuer {
			next = keys{issuer: f.Issuer}
		} else if since := p.now().Sub(next.asked); since < age && (!next.failed || since < keysRetry) {
			return nil, nil
		}
		set, err := p.fetchKeys(ctx, f)
		if p.Report != nil {
			p.Report(f.Issuer, err)
		}
		if err == nil {
			next.set = set
		} else if ctx.Err() == nil {
			p.logger.Warn("cannot fetch the identity provider's keys", "issuer", f.Issuer, "error", err)
		}
		next.asked, next.failed = p.now(), err != nil
		p.keys.Store(&next)
		return nil, nil
	})
}

func (p *Provider) fetchKeys(ctx context.Context, f *file) (*oidc.StaticKeySet, error) {
	client := httpClient(f.ca, &p.names)
	discovered, err := oidc.NewProvider(oidc.ClientContext(ctx, client), f.Issuer)
	if err != nil {
		return nil, err
	}
	var at oidc.ProviderConfig
	if err := discovered.Claims(&at); err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.JWKSURL, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		return nil, err
	}
	listed, err := openid.ParseKeys(body)
	if err != nil {
		return nil, fmt.Errorf("%s responded with %s: %w", at.JWKSURL, resp.Status, err)
	}
	set := &oidc.StaticKeySet{}
	for _, key := range listed {
		if key.IsPublic() {
			set.PublicKeys = append(set.PublicKeys, key.Key)
		}
	}
	return set, nil
}
