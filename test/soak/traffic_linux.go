package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// request is a GET on a new connection.
type request struct {
	addr, path string
	host       string         // default: addr
	from       string         // the client's IP address; optional
	key        string         // for key-auth; optional
	roots      *x509.CertPool // nil for plain HTTP
}

func get(ctx context.Context, r request) error {
	_, err := fetch(ctx, r)
	return err
}

// fetch returns the body of a response with the status 200.
func fetch(ctx context.Context, r request) ([]byte, error) {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(r.from)}}
	transport := &http.Transport{
		DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, network, r.addr)
		},
		TLSClientConfig: &tls.Config{RootCAs: r.roots, MinVersion: tls.VersionTLS12},
	}
	url := "http://"
	if r.roots != nil {
		url = "https://"
	}
	url += cmp.Or(r.host, r.addr) + r.path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if r.key != "" {
		req.Header.Set("apikey", r.key)
	}
	resp, err := (&http.Client{Transport: transport, Timeout: 30 * time.Second}).Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s at %s: %s", url, r.addr, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// codeVersion returns the version of codeFile that a data plane runs. It fails for a request that ran parts of several.
func codeVersion(ctx context.Context, p *process) (string, error) {
	body, err := fetch(ctx, request{addr: p.http, path: "/code"})
	if err != nil {
		return "", err
	}
	versions := strings.Fields(string(body))
	if len(versions) != 6 || slices.Min(versions) != slices.Max(versions) {
		return "", fmt.Errorf("a request to %s ran the versions %q", p.http, body)
	}
	return versions[0], nil
}

// The pauses between the steady requests to one data plane, and between those of one secureClient.
const (
	trafficInterval = 50 * time.Millisecond
	secureInterval  = 200 * time.Millisecond
)

// traffic sends requests to the route that never changes, to the one whose code does, and to the one whose instance moves.
type traffic struct {
	cancel  context.CancelFunc
	senders sync.WaitGroup

	mu     sync.Mutex
	sent   int
	failed []error
}

func startTraffic(ctx context.Context, s *site, secure []*secureClient) *traffic {
	t := &traffic{}
	sending, cancel := context.WithCancel(ctx)
	t.cancel = cancel
	repeat := func(pause time.Duration, send func(context.Context) error) {
		t.senders.Go(func() {
			for sleep.For(sending, pause) {
				err := send(ctx)
				t.mu.Lock()
				t.sent++
				if err != nil {
					t.failed = append(t.failed, err)
				}
				t.mu.Unlock()
			}
		})
	}
	for _, p := range s.planes() {
		repeat(trafficInterval, func(ctx context.Context) error { return get(ctx, request{addr: p.http, path: "/steady"}) })
		repeat(trafficInterval, func(ctx context.Context) error {
			_, err := codeVersion(ctx, p)
			return err
		})
		repeat(trafficInterval, func(ctx context.Context) error {
			return get(ctx, request{addr: p.http, host: movingService + ".test", path: addressPath})
		})
	}
	for _, c := range secure {
		repeat(secureInterval, c.send)
	}
	return t
}

// stop may be called more than once.
func (t *traffic) stop() (sent int, failed []error) {
	t.cancel()
	t.senders.Wait()
	return t.sent, t.failed
}
