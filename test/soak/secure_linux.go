package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// steadyHost is the name of the certificate that each cycle renews.
const steadyHost = "steady.test"

// secureClient sends steady requests over TLS, one at a time.
type secureClient struct {
	http2 bool
	keep  bool // all requests must use one connection; otherwise each has a new one

	client *http.Client
	tls    *tls.Config
	dials  atomic.Int64
	sent   int
}

// secureClients returns a client for each protocol, with and without a lasting connection.
func secureClients(addr string, roots *x509.CertPool) (all []*secureClient) {
	for _, c := range []*secureClient{{}, {keep: true}, {http2: true}, {http2: true, keep: true}} {
		c.tls = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
		c.client = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
			DisableKeepAlives: !c.keep, ForceAttemptHTTP2: c.http2, TLSClientConfig: c.tls,
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				c.dials.Add(1)
				return new(net.Dialer).DialContext(ctx, network, addr)
			},
		}}
		all = append(all, c)
	}
	return all
}

// send sends, in turn, a GET, a small POST and a large one, and checks the echo. Every other new connection offers
// to resume a session.
func (c *secureClient) send(ctx context.Context) error {
	if c.sent++; c.sent%2 == 0 {
		c.tls.ClientSessionCache.Put(steadyHost, nil)
	}
	method, body := http.MethodPost, make([]byte, []int{0, 1 << 10, 200 << 10}[c.sent%3])
	_, _ = rand.Read(body) // it never fails
	if len(body) == 0 {
		method = http.MethodGet
	}
	if err := c.exchange(ctx, method, body); err != nil {
		return fmt.Errorf("%s of %d bytes over TLS (HTTP/2: %t, lasting connection: %t): %w", method, len(body), c.http2, c.keep, err)
	}
	return nil
}

func (c *secureClient) exchange(ctx context.Context, method string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+steadyHost+"/steady", bytes.NewReader(body))
	if err != nil {
		return err
	}
	dials := c.dials.Load()
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	switch echo, err := io.ReadAll(resp.Body); {
	case err != nil:
		return err
	case resp.StatusCode != http.StatusOK || resp.ProtoAtLeast(2, 0) != c.http2:
		return fmt.Errorf("got %s %s", resp.Proto, resp.Status)
	case !bytes.Equal(echo, body):
		return fmt.Errorf("the echo of %d bytes differs", len(echo))
	case c.keep && dials > 0 && c.dials.Load() > dials:
		return errors.New("the connection was closed")
	}
	return nil
}
