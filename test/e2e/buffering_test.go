package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"
)

// An unfinished body must not occupy a node, whether or not it has a length. A gRPC stream must reach its node.
func TestBuffering_HoldsUnfinishedBodiesExceptForGRPC(t *testing.T) {
	t.Parallel()
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		_, _ = rc.EnableFullDuplex(), rc.Flush()
		_, _ = io.Copy(io.Discard, r.Body)
	}))
	node.Config.Protocols = &http.Protocols{}
	node.Config.Protocols.SetHTTP1(true)
	node.Config.Protocols.SetUnencryptedHTTP2(true)
	node.Start()
	t.Cleanup(node.Close)
	_, planes := extendedPlanes(t, "buffering", fmt.Sprintf(`
services:
- id: s
  upstream: {nodes: {"127.0.0.1:%%d": 1}}
  plugins: {proxy-control: {request_buffering: true}}
  routes:
  - {id: http, uris: [/http], upstream: {nodes: {"%[1]s": 1}}}
  - {id: grpc, uris: [/grpc], upstream: {scheme: grpc, nodes: {"%[1]s": 1}}}
`, node.Listener.Addr()))
	const chunked, halfOfBody = "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n", 20000
	for _, p := range planes {
		for _, c := range []struct {
			path, start, end string
		}{
			{"/http", chunked, "0\r\n\r\n"},
			{"/http", fmt.Sprintf("Content-Length: %d\r\n\r\n%*s", 2*halfOfBody, halfOfBody, ""), fmt.Sprintf("%*s", halfOfBody, "")},
			{"/grpc", chunked, ""},
		} {
			conn, err := net.Dial("tcp", p.gate.HTTP)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(conn, "POST "+c.path+" HTTP/1.1\r\nHost: any.test\r\n"+c.start)
			in := bufio.NewReader(conn)
			if c.end != "" {
				_ = conn.SetDeadline(time.Now().Add(300 * time.Millisecond))
				if _, err := in.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("%s: %.20q is not held: %v", p.name, c.start, err)
				}
			}
			_ = conn.SetDeadline(time.Now().Add(ackTimeout))
			_, _ = io.WriteString(conn, c.end)
			if line, err := in.ReadString('\n'); line != "HTTP/1.1 200 OK\r\n" {
				t.Errorf("%s: %s with %.20q gets %q, %v", p.name, c.path, c.start, line, err)
			}
			_ = conn.Close()
		}
	}
}

func TestBuffering_GatewayRedirectsWithoutTheBody(t *testing.T) {
	t.Parallel()
	_, planes := extendedPlanes(t, "buffering-redirect", `
routes:
- {id: a, uri: /*, upstream: {nodes: {"127.0.0.1:%d": 1}}, plugins: {client-control: {max_body_size: 1000000}, redirect: {http_to_https: true}}}
`)
	conn, err := net.Dial("tcp", planes[len(planes)-1].gate.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(ackTimeout))
	_, _ = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: any.test\r\nContent-Length: 500000\r\nExpect: 100-continue\r\n\r\n")
	if line, err := bufio.NewReader(conn).ReadString('\n'); line != "HTTP/1.1 308 Permanent Redirect\r\n" {
		t.Errorf("the response begins with %q, %v", line, err)
	}
}
