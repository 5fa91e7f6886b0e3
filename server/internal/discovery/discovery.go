package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/openid"
)

const (
	maxDocument  = 256 << 10 // bytes
	maxRedirects = 3
	maxParallel  = 16
	timeout      = 5 * time.Second // for one document
)

// ErrNotAllowed is the error for a URL whose host is not listed.
var ErrNotAllowed = errors.New("the host is not in the servers' discovery_hosts")

// Hosts lists the origins that may be asked, each as [http://]host[:port]. The default scheme is https.
// A host `*.example.com` matches all subdomains.
type Hosts []string

// Check reports the first invalid entry.
func (h Hosts) Check() error {
	for _, entry := range h {
		if !openid.IsHostEntry(entry) {
			return fmt.Errorf("%q is not a host; write id.example.com, *.example.com or http://keycloak:8080", entry)
		}
	}
	return nil
}

// Allows reports whether a URL may be asked.
func (h Hosts) Allows(address string) bool {
	scheme, host, port := origin(address)
	return h.has(host, func(s, p string) bool { return s == scheme && p == port })
}

// Hint continues the message "the host is not listed" for a URL that is not allowed, if the host itself is listed.
// It quotes nothing of the URL.
func (h Hosts) Hint(address string) string {
	switch scheme, host, _ := origin(address); {
	case h.has(host, func(s, _ string) bool { return s == scheme }):
		return " with this port; an entry without one stands for 443, or 80 after http://"
	case !h.has(host, func(string, string) bool { return true }):
		return ""
	case scheme == "http":
		return " for http://; an entry without a scheme stands for https, so list it as http://HOST:PORT"
	}
	return " for this scheme, only for another"
}

// has reports whether an entry for a host has a scheme and port that fit.
func (h Hosts) has(host string, fits func(scheme, port string) bool) bool {
	return host != "" && slices.ContainsFunc(h, func(entry string) bool {
		if !strings.Contains(entry, "://") {
			entry = "https://" + entry
		}
		scheme, name, port := origin(entry)
		return fits(scheme, port) && (name == host || (strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:])))
	})
}

// NotAllowed returns ErrNotAllowed for a URL, with its hint.
func (h Hosts) NotAllowed(address string) error {
	return fmt.Errorf("%w%s", ErrNotAllowed, h.Hint(address))
}

func origin(address string) (scheme, host, port string) {
	u, err := url.Parse(address)
	if err != nil || strings.ContainsAny(u.Hostname(), "%") { // the zone of an IPv6 address can look like a domain
		return "", "", ""
	}
	return u.Scheme, strings.ToLower(u.Hostname()), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
}

// Result is a document as [openid.Summarize] returns it, or why it could not be read. The error quotes
// nothing of a response's body.
type Result struct {
	Summary string
	Err     error
}

// Read fetches documents concurrently. It returns a result for each URL.
func (h Hosts) Read(ctx context.Context, r *names.Resolver, urls []string) map[string]Result {
	client := &http.Client{
		Timeout: timeout,
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: r.Dial, ForceAttemptHTTP2: true,
			DisableKeepAlives: true, TLSHandshakeTimeout: timeout, MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(next *http.Request, before []*http.Request) error {
			switch {
			case len(before) > maxRedirects:
				return fmt.Errorf("more than %d redirects", maxRedirects)
			case !h.Allows(next.URL.String()):
				return fmt.Errorf("redirect to %s://%s: %w", next.URL.Scheme, next.URL.Host, h.NotAllowed(next.URL.String()))
			}
			return nil
		},
	}
	results := map[string]Result{}
	var mu sync.Mutex
	var running errgroup.Group
	running.SetLimit(maxParallel)
	for _, at := range slices.Compact(slices.Sorted(slices.Values(urls))) {
		running.Go(func() error {
			summary, err := h.read(ctx, client, at)
			mu.Lock()
			defer mu.Unlock()
			results[at] = Result{summary, err}
			return nil
		})
	}
	_ = running.Wait() // the results have the errors
	return results
}

func (h Hosts) read(ctx context.Context, client *http.Client, at string) (string, error) {
	if !h.Allows(at) {
		return "", h.NotAllowed(at)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at, nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("Accept", "application/json")
	resp, err := client.Do(req)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err // a query may hold a secret
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", &openid.StatusError{Status: resp.StatusCode}
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument+1))
	switch {
	case err != nil:
		return "", err
	case len(body) > maxDocument:
		return "", fmt.Errorf("the document is larger than %d KiB", maxDocument>>10)
	}
	return openid.Summarize(body)
}
