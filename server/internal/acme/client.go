package acme

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	acmez "github.com/mholt/acmez/v3/acme"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// pollInterval applies unless the CA sends Retry-After.
	pollInterval = 500 * time.Millisecond
	// pollTimeout bounds the wait for a validation, and for a certificate. The next attempt goes on with the same order.
	pollTimeout = 2 * time.Minute
)

// caClient implements authority with acmez. One goroutine may use it.
type caClient struct {
	issuer    *Issuer
	client    *acmez.Client
	transport *caTransport
	account   acmez.Account
	log       *slog.Logger
}

func (m *Manager) connectCA(ctx context.Context, i *Issuer, account *musterv1.AcmeRecord) (authority, error) {
	key, err := parseKey(account.GetKey())
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(i, &m.names, m.cfg.Now)
	if err != nil {
		return nil, err
	}
	c := &caClient{
		issuer: i, transport: transport, account: acmez.Account{PrivateKey: key, Location: account.GetAccountUrl()}, log: m.cfg.Logger,
		client: &acmez.Client{
			HTTPClient: &http.Client{Transport: transport, Timeout: requestTimeout}, UserAgent: "muster", PollInterval: pollInterval, PollTimeout: pollTimeout,
		},
	}
	if err := c.loadDirectory(ctx); err != nil {
		c.close()
		return nil, c.explain(err)
	}
	return c, nil
}

func (c *caClient) close() { c.transport.next.CloseIdleConnections() }

// explain returns the *caError for an error of the last request, or nil.
func (c *caClient) explain(err error) error {
	if err == nil {
		return nil
	}
	e := &caError{reason: err.Error(), unreachable: c.transport.unreachable, retryAt: c.transport.retryAt}
	p, found := errors.AsType[acmez.Problem](err)
	if found && p.Type != "" {
		e.reason, e.noAccount = strings.TrimPrefix(p.Type, acmez.ProblemTypeNamespace)+": "+p.Detail, p.Type == acmez.ProblemTypeAccountDoesNotExist
		for _, sub := range p.Subproblems {
			e.reason += "; " + sub.Detail
		}
	}
	if status := c.transport.status; e.unreachable && status != 0 { // all groups may see it, and the body could name another's claim
		e.reason = fmt.Sprintf("it responded with %d", status)
	}
	if e.unreachable {
		e.reason = "the CA is unavailable: " + e.reason
	}
	return e
}

func (c *caClient) register(ctx context.Context) (string, error) {
	account := acmez.Account{PrivateKey: c.account.PrivateKey, TermsOfServiceAgreed: true}
	if c.issuer.Email != "" {
		account.Contact = []string{"mailto:" + c.issuer.Email}
	}
	if c.issuer.EABKeyID != "" {
		text, err := os.ReadFile(c.issuer.EABKeyFile)
		eab := acmez.EAB{KeyID: c.issuer.EABKeyID, MACKey: strings.TrimRight(strings.TrimSpace(string(text)), "=")}
		if err != nil || account.SetExternalAccountBinding(ctx, c.client, eab) != nil {
			return "", errors.New("the issuer's eab_key_file cannot be read, or has no key in base64url")
		}
	}
	account, err := c.client.NewAccount(ctx, account)
	switch {
	case err != nil:
	case account.Location == "":
		err = errors.New("the CA sent no URL for the account")
	case account.Status == acmez.StatusDeactivated || account.Status == acmez.StatusRevoked:
		err = fmt.Errorf("the account is %s", account.Status)
	}
	return account.Location, c.explain(err)
}

// deactivate succeeds also if the CA has no such account, or has deactivated it already.
func (c *caClient) deactivate(ctx context.Context) error {
	account, err := c.client.GetAccount(ctx, c.account)
	if err == nil && account.Status != acmez.StatusDeactivated {
		_, err = c.client.UpdateAccount(ctx, acmez.Account{PrivateKey: c.account.PrivateKey, Location: account.Location, Status: acmez.StatusDeactivated})
	}
	if p, _ := errors.AsType[acmez.Problem](err); p.Type == acmez.ProblemTypeAccountDoesNotExist || p.Type == acmez.ProblemTypeUnauthorized {
		return nil
	}
	return c.explain(err)
}

// newOrder repeats a refused order without `replaces`, because CAs differ in how they refuse that field.
func (c *caClient) newOrder(ctx context.Context, name string, replaces *x509.Certificate) (string, error) {
	request := acmez.Order{Identifiers: []acmez.Identifier{{Type: "dns", Value: name}}, Profile: c.issuer.Profile}
	if directory, _ := c.client.GetDirectory(ctx); replaces != nil && directory.RenewalInfo != "" {
		request.Replaces, _ = acmez.ARIUniqueIdentifier(replaces)
	}
	order, err := c.client.NewOrder(ctx, c.account, request)
	if err != nil && request.Replaces != "" && !c.transport.unreachable && c.transport.retryAt.IsZero() {
		request.Replaces = ""
		order, err = c.client.NewOrder(ctx, c.account, request)
	}
	if err == nil && order.Location == "" {
		err = errors.New("the CA sent no URL for the order")
	}
	return order.Location, c.explain(err)
}

func (c *caClient) isOpen(ctx context.Context, url string) bool {
	order, _ := c.client.GetOrder(ctx, c.account, acmez.Order{Location: url})
	gone := c.transport.status/100 == 4 && c.transport.status != http.StatusTooManyRequests // it has expired, or is another account's
	return !gone && order.Status != acmez.StatusInvalid
}

func (c *caClient) complete(ctx context.Context, url, name, key string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*pollTimeout+c.issuer.dnsWait()) // a CA's Retry-After can exceed any pollTimeout
	defer cancel()
	chain, err := c.follow(ctx, url, name, key)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && err != nil {
		return "", errors.New("the CA did not finish the order in time")
	}
	return chain, c.explain(err)
}

func (c *caClient) follow(ctx context.Context, url, name, key string) (string, error) {
	order, err := c.client.GetOrder(ctx, c.account, acmez.Order{Location: url})
	for _, authorization := range order.Authorizations {
		if err == nil && order.Status != acmez.StatusValid && order.Status != acmez.StatusProcessing {
			err = c.authorize(ctx, authorization)
		}
	}
	deadline, pause := c.transport.now().Add(pollTimeout), time.Duration(0)
	for err == nil && order.Status != acmez.StatusValid {
		switch {
		case order.Status == acmez.StatusReady:
			order, err = c.finalize(ctx, order, name, key)
		case order.Status == acmez.StatusInvalid && order.Error != nil:
			err = *order.Error
		case order.Status == acmez.StatusInvalid || c.transport.now().After(deadline):
			err = fmt.Errorf("the order is %s", order.Status)
		default:
			sleep.For(ctx, pause)
			order, err = c.client.GetOrder(ctx, c.account, order)
			pause = 2 * pollInterval
		}
	}
	if err != nil {
		return "", err
	}
	chains, err := c.client.GetCertificateChain(ctx, c.account, order.Certificate)
	if err != nil {
		return "", err
	}
	return string(chains[0].ChainPEM), nil
}

// finalize returns a valid order, or an error.
func (c *caClient) finalize(ctx context.Context, order acmez.Order, name, key string) (acmez.Order, error) {
	signer, err := parseKey(key)
	if err != nil {
		return order, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, signer)
	if err != nil {
		return order, err
	}
	if order, err = c.client.FinalizeOrder(ctx, c.account, order, request); order.Status == acmez.StatusInvalid {
		return order, nil // the caller reports its error, which may be absent
	}
	return order, err
}

func (c *caClient) window(ctx context.Context, leaf *x509.Certificate) (w window) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if info, err := c.client.GetRenewalInfo(ctx, leaf); err == nil {
		w = window{start: info.SuggestedWindow.Start, end: info.SuggestedWindow.End}
		if info.RetryAfter != nil {
			w.askAt = *info.RetryAfter
		}
	}
	return w
}
