//go:build e2e

package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// repeatedly calls try from some goroutines until stop is called, and fails the test at each one's first error.
func repeatedly(t *testing.T, what string, goroutines int, try func() error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var calls atomic.Int64
	for range goroutines {
		running.Go(func() {
			for sleep.For(ctx, 2*time.Millisecond) {
				calls.Add(1)
				if err := try(); err != nil && t.Context().Err() == nil {
					t.Errorf("%s %s: %v", time.Now().Format(time.StampMilli), what, err)
					return
				}
			}
		})
	}
	stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		t.Logf("%s: %d times", what, calls.Load())
	})
	t.Cleanup(stop)
	return stop
}

// load sends requests of every kind until stop is called. None may fail.
func (r *restarted) load() (stop func()) {
	var http1, http2 http.Protocols
	http1.SetHTTP1(true)
	http2.SetHTTP2(true)
	http2.SetUnencryptedHTTP2(true)
	var stops []func()
	for _, kind := range []struct {
		name, url string
		protocols *http.Protocols
		closes    bool
	}{
		{"keep-alive", "http://" + r.http, &http1, false},
		{"keep-alive with TLS", "https://" + r.https, &http1, false},
		{"new connections", "http://" + r.http, &http1, true},
		{"new connections with TLS", "https://" + r.https, &http1, true},
		{"HTTP/2", "http://" + r.http, &http2, false},
		{"HTTP/2 with TLS", "https://" + r.https, &http2, false},
		{"a stream route", "http://" + r.stream, &http1, true},
	} {
		client := &http.Client{Timeout: stepTimeout, Transport: &http.Transport{
			Protocols: kind.protocols, DisableKeepAlives: kind.closes,
			TLSClientConfig: &tls.Config{RootCAs: authority.Pool(), ServerName: "shop.test"},
		}}
		stops = append(stops, repeatedly(r.t, kind.name, 2, func() error {
			// net/http repeats a POST only if it knows that the server has not processed it: if nothing was
			// sent, or if a GOAWAY says so.
			req, err := http.NewRequest(http.MethodPost, kind.url+"/orders", strings.NewReader("an order"))
			if err != nil {
				return err
			}
			req.Host = "shop.test"
			body, err := bodyOfOK(client.Do(req))
			return errors.Join(err, unless(err != nil || strings.Contains(body, "an order"), body))
		}), client.CloseIdleConnections)
	}
	stops = append(stops, repeatedly(r.t, "/readyz", 1, func() error {
		_, err := fetchOnce("http://" + r.ops + "/readyz")
		return err
	}))
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// fetchOnce gets a URL on a connection of its own, and so without retries.
func fetchOnce(url string) (string, error) {
	client := &http.Client{Timeout: stepTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	return bodyOfOK(client.Get(url))
}

func bodyOfOK(resp *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), errors.Join(err, unless(resp.StatusCode == http.StatusOK, fmt.Sprintf("%s: %s", resp.Status, body)))
}

// tunnel is an upgraded connection to a backend that sends every byte back.
type tunnel struct{ net.Conn }

func (r *restarted) openTunnel(addr string) *tunnel {
	r.t.Helper()
	conn, err := net.Dial("tcp", addr)
	r.check(err)
	r.check(conn.SetDeadline(time.Now().Add(stepTimeout)))
	_, err = io.WriteString(conn, "GET /socket HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	r.check(err)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	r.check(err)
	r.check(errors.Join(resp.Body.Close(), unless(resp.StatusCode == http.StatusSwitchingProtocols, resp.Status)))
	return &tunnel{conn}
}

// echoUntilClosed returns the error that ends the tunnel.
func (t *tunnel) echoUntilClosed() error {
	defer t.Close()
	for ; ; sleep.For(context.Background(), 20*time.Millisecond) {
		if _, err := io.WriteString(t, "ping"); err != nil {
			return err
		}
		if _, err := io.ReadFull(t, make([]byte, 4)); err != nil {
			return err
		}
	}
}
