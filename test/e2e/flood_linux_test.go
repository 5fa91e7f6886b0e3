//go:build e2e

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
)

// flood is the clients of one phase of overload, and what the node has seen of them.
type flood struct {
	ctx     context.Context // its end closes all connections
	gateway *control.Gateway
	clients sync.WaitGroup

	release       chan struct{} // the node responds when it is closed
	sent, arrived atomic.Int64  // requests that want a response, and those that the node got whole

	mu       sync.Mutex
	statuses map[int]int // 0 is a connection that ended without a response
}

func (f *flood) record(resp *http.Response, err error) {
	status := 0
	if err == nil {
		status = resp.StatusCode
		_ = resp.Body.Close()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.statuses[status]++
}

// outcomes returns the statuses so far, and their number.
func (f *flood) outcomes() (statuses map[int]int, total int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range f.statuses {
		total += int64(n)
	}
	return maps.Clone(f.statuses), total
}

// ethernetSegments gives a socket the usual segment size. With that of loopback, the kernel would give each
// connection megabytes of buffers.
func ethernetSegments(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460) })
}

// connect opens n connections, and calls use for each in a goroutine. A connection ends when use returns.
func (f *flood) connect(t *testing.T, n int, addr string, use func(net.Conn)) {
	t.Helper()
	for range n {
		conn, err := (&net.Dialer{Control: ethernetSegments, Timeout: ackTimeout}).DialContext(f.ctx, "tcp", addr)
		if err != nil {
			t.Fatalf("the gateway neither accepts nor closes a connection: %v", err)
		}
		_ = conn.(*net.TCPConn).SetLinger(0) // ports in TIME_WAIT would run out
		f.clients.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(f.ctx, func() { _ = conn.Close() })()
			use(conn)
		})
	}
}

// linger opens n connections that send a text and then stay open.
func (f *flood) linger(t *testing.T, n int, text []byte) {
	t.Helper()
	f.connect(t, n, f.gateway.HTTP, func(conn net.Conn) {
		_, _ = conn.Write(text) // the gateway may have closed it
		_, _ = io.Copy(io.Discard, conn)
	})
}

// request sends a request on each of n connections.
func (f *flood) request(t *testing.T, n int, text []byte) {
	t.Helper()
	f.sent.Add(int64(n))
	f.connect(t, n, f.gateway.HTTP, func(conn net.Conn) {
		f.clients.Go(func() { _, _ = conn.Write(text) }) // a refusal can come before its end
		f.record(http.ReadResponse(bufio.NewReader(conn), nil))
	})
}

// streams opens n connections with TLS and HTTP/2, and sends the same number of requests on each.
func (f *flood) streams(t *testing.T, n, each int, method, path string, body []byte) {
	t.Helper()
	f.sent.Add(int64(n * each))
	f.connect(t, n, f.gateway.HTTPS, func(conn net.Conn) {
		client, dialErr := (&http.Transport{
			DialContext:     func(context.Context, string, string) (net.Conn, error) { return conn, nil },
			TLSClientConfig: &tls.Config{RootCAs: authority.Pool()}, ForceAttemptHTTP2: true,
		}).NewClientConn(f.ctx, "https", "a.test:443")
		var requests sync.WaitGroup
		defer requests.Wait()
		for range each {
			req, err := http.NewRequestWithContext(f.ctx, method, "https://a.test"+path, bytes.NewReader(body))
			if err != nil || dialErr != nil {
				f.record(nil, net.ErrClosed)
				continue
			}
			requests.Go(func() { f.record(client.RoundTrip(req)) })
		}
	})
}

// startFloodedNode starts a node that holds the requests of the current flood, except downloads and those with the query `quick`.
// It reads the body of /stalled only afterwards.
func startFloodedNode(t *testing.T, current *atomic.Pointer[flood]) string {
	t.Helper()
	piece := make([]byte, 32<<10)
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		if r.URL.Path == "/stalled" {
			defer func() { _, _ = io.Copy(io.Discard, r.Body) }()
		} else {
			_, err = io.Copy(io.Discard, r.Body)
		}
		for err == nil && r.URL.Path == "/download" {
			_, err = w.Write(piece)
		}
		if f := current.Load(); err == nil && r.URL.RawQuery != "quick" {
			f.arrived.Add(1)
			select {
			case <-f.release:
			case <-r.Context().Done():
			}
		}
	}))
	socket, err := (&net.ListenConfig{Control: ethernetSegments}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = node.Listener.Close()
	node.Listener = socket
	node.Start()
	t.Cleanup(node.Close)
	return socket.Addr().String()
}
