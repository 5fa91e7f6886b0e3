package idp

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/musterhq/muster/internal/names"
)

// Bounds of a request to a provider, and of its answer, in bytes.
const (
	requestTimeout = 10 * time.Second
	maxAnswer      = 1 << 20
)

// CheckURL returns an error unless a URL is of HTTPS, or of HTTP on loopback.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	if err == nil && u.Host != "" {
		local := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
		if u.Scheme == "https" || u.Scheme == "http" && local {
			return nil
		}
	}
	return fmt.Errorf("%q is not an https URL", text)
}

// HTTPClient returns a client for a provider whose certificate chains to ca, PEM, or without it to
// the system's authorities. It requests only what [CheckURL] accepts, and keeps no connection open.
// The client remembers the provider's addresses, so keep it for later requests.
func HTTPClient(ca string) *http.Client { return httpClient(ca, new(names.Resolver)) }

func httpClient(ca string, r *names.Resolver) *http.Client {
	t := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: r.Dial, ForceAttemptHTTP2: ca == "", DisableKeepAlives: true}
	if ca != "" {
		t.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		t.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(ca))
	}
	return &http.Client{Transport: checkedTransport{t}}
}

type checkedTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper. It reads the whole answer, as package oauth2 does not close each.
func (t checkedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := CheckURL(r.URL.String()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	resp, err := t.next.RoundTrip(r.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxAnswer))
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}
