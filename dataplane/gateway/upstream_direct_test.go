package gateway

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// rawUpstream sends the same bytes to each request, and closes the connection after them if
// ends is set. It returns its URL, how many connections it has had, and a channel that gets a
// value when a client closes one.
func rawUpstream(t *testing.T, response string, ends bool) (url string, opened *atomic.Int64, left chan struct{}) {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	opened, left = new(atomic.Int64), make(chan struct{}, 100)
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = lis.Close(); serving.Wait() })
	serving.Go(func() {
		for {
			conn, err := lis.Accept()
			if err != nil {
				return
			}
			opened.Add(1)
			t.Cleanup(func() { _ = conn.Close() })
			serving.Go(func() {
				defer conn.Close()
				for in := bufio.NewReader(conn); ; {
					req, err := http.ReadRequest(in)
					if err != nil {
						left <- struct{}{}
						return
					}
					_, _ = io.Copy(io.Discard, req.Body)
					if _, err := io.WriteString(conn, response); err != nil || ends {
						return
					}
				}
			})
		}
	})
	return "http://" + lis.Addr().String(), opened, left
}

func TestDirect_Responses(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
	for _, c := range []struct {
		name, response string
		ends           bool // the upstream closes the connection
		status         int
		body           string
		connections    int64 // for 3 requests
	}{
		{"with a length", ok, false, 200, "ok", 1},
		{"in chunks, with a trailer", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n", false, 200, "ok", 1},
		{"without a length", "HTTP/1.1 200 OK\r\n\r\nok", true, 200, "ok", 3},
		{"without a body", "HTTP/1.1 204 No Content\r\n\r\n", false, 204, "", 1},
		{"of no bytes", "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", false, 200, "", 1},
		{"after early hints", "HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n" + ok, false, 200, "ok", 1},
		{"the last of the connection", "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok", false, 200, "ok", 3},
		{"of HTTP/1.0", "HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok", false, 200, "ok", 3},
		{"with a second that nobody asked for", ok + "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil", false, 200, "ok", 3},
		{"that is not HTTP", "hello\r\n\r\n", false, 502, "upstream connect error or disconnect/reset before headers. reset reason: protocol error", 3},
		{"of none", "", true, 503, "upstream connect error or disconnect/reset before headers. reset reason: connection termination", 3},
		{"with half of the headers", "HTTP/1.1 200 OK\r\nContent-Le", true, 502, "upstream connect error or disconnect/reset before headers. reset reason: protocol error", 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			url, opened, _ := rawUpstream(t, c.response, c.ends)
			l := newLab(t, append(edsCluster("c", url), catchAll(to("/", "c")))...)
			for i := range 3 {
				if a := l.do("GET", "/"); a.status != c.status || a.body != c.body {
					t.Errorf("request %d: %d %q, want %d %q", i, a.status, a.body, c.status, c.body)
				}
			}
			if n := opened.Load(); n != c.connections {
				t.Errorf("3 requests took %d connections, want %d", n, c.connections)
			}
			for i := range 3 {
				client := l.dial()
				client.send(posted("/", "x"))
				if a := client.answer(); a.status != c.status || a.body != c.body {
					t.Errorf("POST %d: %d %q, want %d %q", i, a.status, a.body, c.status, c.body)
				}
			}
			if n := opened.Load(); c.connections == 1 && n != 1 {
				t.Errorf("small POSTs did not use the connection of the GETs: %d connections", n)
			}
			// A body that http.Server reads goes through http.Transport.
			if a := l.do("POST", "/", body("x")); a.status != c.status || a.body != c.body {
				t.Errorf("with a body: %d %q, want %d %q", a.status, a.body, c.status, c.body)
			}
		})
	}
}

// unwritable is a connection that fails before it has written anything.
type unwritable struct{ net.Conn }

func (unwritable) Write([]byte) (int, error) { return 0, net.ErrClosed }

func TestDirect_UnwrittenBodyGoesToAnotherConnection(t *testing.T) {
	up := echo(t, "a")
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
	c := l.dial()
	c.send(posted("/", "first"))
	c.answer()
	cluster, _ := l.gw.table.Load().clusters.Get([]byte("c"))
	pool := cluster.transport.direct
	idle := pool.take(up.Listener.Addr().String())
	if idle == nil {
		t.Fatal("the POST left no idle connection")
	}
	idle.Conn = unwritable{idle.Conn}
	pool.put(idle)
	c.send(posted("/", "second"))
	if a := c.answer(); a.seen == nil || a.seen.Body != "second" {
		t.Errorf("got %d %q", a.status, a.body)
	}
}

func TestDirect_HeadersOfAResponseAreLimited(t *testing.T) {
	hint := "HTTP/1.1 103 Early Hints\r\nX: " + strings.Repeat("x", 1000) + "\r\n\r\n"
	url, _, _ := rawUpstream(t, strings.Repeat(hint, maxAnswerHead/len(hint)+1)+"HTTP/1.1 204 No Content\r\n\r\n", false)
	l := newLab(t, append(edsCluster("c", url), catchAll(to("/", "c")))...)
	if a := l.do("GET", "/"); a.status != 502 {
		t.Errorf("%d, want 502", a.status)
	}
}

func TestDirect_IdleConnectionsAreClosed(t *testing.T) {
	t.Parallel()
	url, _, left := rawUpstream(t, "HTTP/1.1 204 No Content\r\n\r\n", false)
	l := newLab(t, res("c", clusterOf("c", options(`{"commonHttpProtocolOptions":{"idleTimeout":"0.1s"}}`))), assignmentOf("c", url), catchAll(to("/", "c")))
	if a := l.do("GET", "/"); a.status != 204 {
		t.Fatalf("%d, want 204", a.status)
	}
	select {
	case <-left:
	case <-time.After(time.Minute):
		t.Error("the connection is still open")
	}
}

func TestDirect_UnsolicitedResponseIsNeverUsed(t *testing.T) {
	conns := make(chan net.Conn, 2)
	l := labBefore(t, func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			t.Cleanup(func() { _ = conn.Close() })
			_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
			conns <- conn
		}
	})
	c := l.dial()
	for range 2 {
		if c.send(posted("/", "x")); c.answer().body != "ok" {
			t.Error("a request got the response that nobody had asked for")
		}
		_, _ = io.WriteString(<-conns, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil")
	}
}

// A body comes in as few parts as possible, because each is flushed. But no part waits for the next.
func TestDirect_FirstReadTakesWhatHasArrived(t *testing.T) {
	const head, length = "HTTP/1.1 200 OK\r\nContent-Length: 9000\r\n\r\n", 9000
	for _, arrived := range []int{100, 4096 - len(head), length - 1, length} {
		node, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		d := &direct{cfg: &transportConfig{}, buffers: &buffers{}, closed: true, dial: func(_ context.Context, network, address string) (net.Conn, error) {
			near, err := net.Dial(network, address)
			if err != nil {
				return nil, err
			}
			far, err := node.Accept()
			if err == nil {
				t.Cleanup(func() { _ = far.Close() })
				_, err = io.WriteString(far, head+strings.Repeat("x", arrived))
			}
			return near, err
		}}
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+node.Addr().String()+"/", nil)
		resp, err := d.roundTrip(t.Context(), req, &trip{})
		if err != nil {
			t.Fatal(err)
		}
		if n, err := resp.Body.Read(make([]byte, bufferSize)); n != arrived || errors.Is(err, io.EOF) != (arrived == length) {
			t.Errorf("read %d of %d bytes: %v", n, arrived, err)
		}
		_ = resp.Body.Close()
	}
}
