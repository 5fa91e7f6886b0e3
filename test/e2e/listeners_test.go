package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// TestListeners_LeaveOthersAlone keeps a connection to the listener http, and one to a stream
// route, while other listeners come, change and go.
func TestListeners_LeaveOthersAlone(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.group(t, "kept")
	backend, err := upstream.Start(upstream.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(backend.Close)
	var port [3]int
	for i := range port {
		if port[i], err = ports.Free(); err != nil {
			t.Fatal(err)
		}
	}
	planes := s.planes(t, "kept")
	apply := func(listeners string) {
		t.Helper()
		revision, err := s.sync(t.Context(), "kept", fmt.Sprintf(`
listeners: [{id: db, port: %d, protocol: tcp}, %s]
services:
- {name: s, upstream: {nodes: {"%[3]s": 1}}, routes: [{name: r, uris: ["/*"]}]}
- {name: tcp, type: stream, upstream: {scheme: tcp, nodes: {"%[3]s": 1}}, stream_routes: [{name: r, listener_id: db}]}
`, port[0], listeners, backend.Addr()))
		if err == nil {
			err = s.wait(t.Context(), "kept", revision, len(planes))
		}
		for _, p := range planes {
			if err == nil {
				err = p.settled(t.Context())
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	apply("")
	type kept struct {
		name   string
		conn   net.Conn
		reader *bufio.Reader
	}
	var all []kept
	for _, p := range planes {
		host, _, err := net.SplitHostPort(p.gate.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		for what, addr := range map[string]string{"http": p.gate.HTTP, "tcp": net.JoinHostPort(host, fmt.Sprint(port[0]))} {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			all = append(all, kept{p.name + " " + what, conn, bufio.NewReader(conn)})
		}
	}
	check := func(after string) {
		t.Helper()
		for _, k := range all {
			_ = k.conn.SetDeadline(time.Now().Add(10 * time.Second))
			_, err := io.WriteString(k.conn, "GET / HTTP/1.1\r\nHost: x.test\r\n\r\n")
			if err != nil {
				t.Fatalf("%s, after %s: %v", k.name, after, err)
			}
			resp, err := http.ReadResponse(k.reader, nil)
			if err != nil {
				t.Fatalf("%s, after %s: %v", k.name, after, err)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
			if resp.StatusCode != http.StatusOK || resp.Close {
				t.Errorf("%s, after %s: %s, close %v", k.name, after, resp.Status, resp.Close)
			}
		}
	}
	check("the start")
	for _, step := range []struct{ change, listeners string }{
		{"adding one", fmt.Sprintf("{id: other, port: %d}", port[1])},
		{"moving it", fmt.Sprintf("{id: other, port: %d}", port[2])},
		{"removing it", ""},
	} {
		apply(step.listeners)
		check(step.change)
	}
	_, err = s.sync(t.Context(), "kept", fmt.Sprintf("listeners: [{id: db, port: %d}, {id: other, port: %[1]d}]", port[0]))
	if err == nil || !strings.Contains(err.Error(), "listener/db already listens on port") {
		t.Errorf("two listeners on one port: %v", err)
	}
}
