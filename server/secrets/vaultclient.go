package secrets

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpproxy"
)

const (
	vaultTimeout  = 3 * time.Second // of one attempt
	maxVaultReply = 4 << 20
	// vaultAttempts bounds the attempts after temporary errors. A rate limit is waited for as long as the
	// caller allows.
	vaultAttempts = 3
	firstBackoff  = 100 * time.Millisecond
	maxBackoff    = time.Second
	maxRedirects  = 3
	// maxFailures is how many calls in a row may fail after all their attempts before a client gives up, so
	// that an outage does not cost a timeout for each secret.
	maxFailures = 2 * concurrentReads
)

// Errors do not repeat what the manager says: it may be about other groups.
var (
	errForbidden   = errors.New("the manager refuses the servers' token for this path")
	errBadRequest  = errors.New("the manager responded with 400")
	errRateLimited = errors.New("the manager responded with 429: its rate limit is too low for these secrets")
	errUnreadable  = errors.New("the manager's response cannot be read")
)

// vaultClient calls a Vault with the token that its file had when the client was made. It is safe for
// concurrent use.
type vaultClient struct {
	*vault
	http  *http.Client
	token string

	failures    atomic.Int32
	lastFailure atomic.Pointer[error]
}

func (v *vault) readToken() (string, error) {
	text, err := os.ReadFile(v.TokenFile)
	if err != nil {
		return "", fmt.Errorf("the manager's token cannot be read: %w", errors.Unwrap(err)) // without the file's name
	}
	return strings.TrimSpace(string(text)), nil
}

func (v *vault) connect() (*vaultClient, error) {
	token, err := v.readToken()
	if err != nil {
		return nil, err
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if v.CAFile != "" {
		pem, err := os.ReadFile(v.CAFile)
		config.RootCAs = x509.NewCertPool()
		if err != nil || !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, errors.New("the manager's ca_file cannot be read")
		}
	}
	transport := &http.Transport{DialContext: v.names.Dial, TLSClientConfig: config, MaxIdleConnsPerHost: concurrentReads, TLSHandshakeTimeout: vaultTimeout}
	if v.UseProxy {
		proxyFor := httpproxy.FromEnvironment().ProxyFunc()
		transport.Proxy = func(r *http.Request) (*url.URL, error) { return proxyFor(r.URL) }
	}
	return &vaultClient{vault: v, token: token, http: &http.Client{Timeout: vaultTimeout, Transport: transport, CheckRedirect: followStandby}}, nil
}

// followStandby follows the 307 with which a standby names the active node. The token goes there too, so
// the path must stay the same, and the connection must be as safe as the first.
func followStandby(next *http.Request, via []*http.Request) error {
	from, to := via[0].URL, next.URL
	safe := to.Scheme == "https" || (from.Scheme == "http" && net.ParseIP(to.Hostname()).IsLoopback())
	if !safe || next.Response.StatusCode != http.StatusTemporaryRedirect || !strings.HasSuffix(from.Path, to.Path) ||
		!strings.Contains(to.Path, "/v1/") || len(via) > maxRedirects {
		return http.ErrUseLastResponse
	}
	return nil
}

// temporaryError is an error after which another attempt may succeed.
type temporaryError struct {
	error
	retryAfter time.Duration
}

func (e temporaryError) Unwrap() error { return e.error }

// call decodes the response to a request without a body, and retries after temporary errors.
func (c *vaultClient) call(ctx context.Context, method, path string, response any) error {
	segments := strings.Split(path, "/")
	for i, s := range segments {
		if s == "." || s == ".." {
			return errors.New("the path must not contain . or .. segments")
		}
		segments[i] = url.PathEscape(s)
	}
	if c.failures.Load() >= maxFailures {
		return *c.lastFailure.Load()
	}
	var last error
	for failed, backoff := 0, firstBackoff; ; backoff = min(2*backoff, maxBackoff) {
		err := c.attempt(ctx, method, strings.Join(segments, "/"), response)
		var temporary temporaryError
		if !errors.As(err, &temporary) {
			c.failures.Store(0)
			return err
		}
		if ctx.Err() != nil {
			return cmp.Or(last, err) // the earlier error says why the time ran out
		}
		last = err
		if !errors.Is(err, errRateLimited) {
			failed++
		}
		if failed == vaultAttempts {
			c.lastFailure.Store(&err)
			c.failures.Add(1)
			return err
		}
		pause, cancel := context.WithTimeout(ctx, max(temporary.retryAfter, backoff/2+rand.N(backoff/2)))
		<-pause.Done()
		cancel()
	}
}

func (c *vaultClient) attempt(ctx context.Context, method, escapedPath string, response any) error {
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(c.URL, "/")+"/v1/"+escapedPath, nil)
	if err != nil {
		return errors.New("the path cannot be requested")
	}
	req.Header.Set("X-Vault-Token", c.token)
	req.Header.Set("X-Vault-Request", "true")
	if c.Namespace != "" {
		req.Header.Set("X-Vault-Namespace", c.Namespace)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		err = fmt.Errorf("the manager cannot be reached: %w", errors.Unwrap(err)) // without the URL
		if untrusted := (*tls.CertificateVerificationError)(nil); errors.As(err, &untrusted) {
			return err
		}
		return temporaryError{error: err}
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxVaultReply))
	if err != nil {
		return temporaryError{error: fmt.Errorf("%w: %w", errUnreadable, err)}
	}
	if resp.StatusCode != http.StatusOK {
		return statusError(resp, body)
	}
	if json.Unmarshal(body, response) != nil {
		return errUnreadable
	}
	return nil
}

func statusError(resp *http.Response, body []byte) error {
	seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 16)
	wait, err := time.Duration(seconds)*time.Second, fmt.Errorf("the manager responded with %d", resp.StatusCode)
	switch status := resp.StatusCode; {
	case status == http.StatusNotFound && saysNotFound(body):
		return notFoundError("the manager has no secret at this path")
	case status == http.StatusNotFound:
		return errors.New("the manager has no secret at this path, or the 404 is not from its key-value engine")
	case status == http.StatusForbidden:
		return errForbidden
	case status == http.StatusBadRequest:
		return errBadRequest
	case status == http.StatusTooManyRequests:
		return temporaryError{errRateLimited, wait}
	case status == http.StatusServiceUnavailable:
		return temporaryError{fmt.Errorf("%w: it may be sealed", err), wait}
	case status >= 500, status == http.StatusPreconditionFailed: // a replica that lags
		return temporaryError{err, wait}
	case status >= 300 && status < 400:
		return fmt.Errorf("%w, a redirect that is not safe to follow with the token", err)
	}
	return err
}

// saysNotFound reports whether the body of a 404 is the engine's: an empty list of errors, or the
// metadata of a deleted version. A proxy, and a Vault without the engine, also respond with 404.
func saysNotFound(body []byte) bool {
	var b struct {
		Errors, Warnings []string
		Data             struct{ Metadata map[string]any }
	}
	return json.Unmarshal(body, &b) == nil && ((b.Errors != nil && len(b.Errors)+len(b.Warnings) == 0) || b.Data.Metadata != nil)
}
