//go:build e2e

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/musterhq/muster/test/e2e/ports"
)

// TestAgentEnvoy_SharedTLS restarts and stops an Envoy that serves TLS through its internal listener.
func TestAgentEnvoy_SharedTLS(t *testing.T) {
	t.Parallel()
	for _, event := range []string{"shutdown", "hot restart"} {
		t.Run(event, func(t *testing.T) {
			t.Parallel()
			port, err := ports.Free()
			if err != nil {
				t.Fatal(err)
			}
			s := newSupervised(t)
			s.apply(sslsNamed(t, "a", "b"))
			s.start("--shutdown-delay", "0", "--drain-time", "1h", "--https-addr", loopback(port))
			s.await(s.ops, "/readyz", "200")
			send := func(request string) *tlsClient {
				t.Helper()
				c, err := dialTLS(t, "127.0.0.1", loopback(port), "b.test")
				if err != nil {
					t.Fatal(err)
				}
				fmt.Fprint(c, request+"\r\nHost: b.test\r\n\r\n")
				return c
			}
			served := func(c *tlsClient) {
				t.Helper()
				resp, err := http.ReadResponse(c.reader, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				body, _ := io.ReadAll(resp.Body)
				s.expect(string(body), "served")
			}
			// These clients keep their connections, which must not delay the exit.
			served(send("GET / HTTP/1.1"))
			served(send("GET / HTTP/1.1\r\nConnection: close"))
			held := send("GET /hold HTTP/1.1")
			<-s.held

			if event == "hot restart" {
				s.install(`exec "$envoy" "$@" # replaced`)
				s.await(s.admin, "/stats?filter=hot_restart_epoch|workers_started", "workers_started: 1\nserver.hot_restart_epoch: 1")
				served(send("GET / HTTP/1.1"))
			}
			s.terminate()
			s.await(s.ops, "/readyz", "shutting down")
			s.release()
			served(held)
			s.awaitExit()
		})
	}
}
