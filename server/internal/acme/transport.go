package acme

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/names"
)

const (
	requestTimeout = 30 * time.Second
	maxResponse    = 1 << 20
)

// caTransport bounds responses, and remembers of the last one what the errors of acmez omit.
type caTransport struct {
	next *http.Transport
	now  func() time.Time

	status      int // 0 without a response
	unreachable bool
	// retryAt is from the Retry-After of an error, and pollAt from that of another response.
	retryAt, pollAt time.Time
}

func newTransport(i *Issuer, resolver *names.Resolver, now func() time.Time) (*caTransport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if i.CAFile != "" {
		text, err := os.ReadFile(i.CAFile)
		if config.RootCAs = x509.NewCertPool(); err != nil || !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, errors.New("the issuer's ca_file cannot be read")
		}
	}
	return &caTransport{now: now, next: &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: resolver.Dialer(net.Dialer{Timeout: requestTimeout}), TLSClientConfig: config, TLSHandshakeTimeout: requestTimeout,
		MaxResponseHeaderBytes: 64 << 10,
	}}, nil
}

// RoundTrip implements http.RoundTripper. It sends nothing before the time in Retry-After, because acmez repeats some requests at once.
func (t *caTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	switch {
	case t.retryAt.After(t.now()):
		return nil, errors.New("it responded with " + strconv.Itoa(t.status) + " and Retry-After")
	case req.URL.Scheme != "https":
		return nil, errors.New("the CA named a URL without https")
	}
	resp, err := t.next.RoundTrip(req)
	t.status, t.unreachable, t.retryAt, t.pollAt = 0, true, time.Time{}, time.Time{}
	if err != nil {
		return nil, err
	}
	t.status, t.unreachable = resp.StatusCode, resp.StatusCode >= http.StatusBadGateway && resp.StatusCode <= http.StatusGatewayTimeout
	if t.status == http.StatusTooManyRequests || t.status == http.StatusServiceUnavailable {
		t.retryAt = retryAfter(resp, t.now())
	} else {
		t.pollAt = retryAfter(resp, t.now())
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	return resp, nil
}

// retryAfter returns the zero time for a response without that header.
func retryAfter(resp *http.Response, now time.Time) time.Time {
	value := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return now.Add(time.Duration(seconds) * time.Second)
	}
	at, _ := http.ParseTime(value)
	return at
}
