//go:build e2e

package e2e

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
)

// After an upgrade from 68ca236, Envoy drains filter chains that are named alike with and without
// client certificates. A new client.ca must apply to them, and clients with certificates must be served.
func TestUpgrade_ClientCertificatesOnDrainingConnections(t *testing.T) {
	d := &deployment{t: t}
	cluster, err := control.StartCluster(t.Context(), released(t, "68CA236"), t.TempDir(), 1)
	d.check(err)
	t.Cleanup(cluster.Close)
	s := &site{Dev: &control.Dev{API: cluster.API}, drainSeconds: 600}
	s.group(t, "shop")
	_, port, _ := net.SplitHostPort(startBackend(t, "a").Addr())
	ssl := func(host string, demands bool) string {
		leaf, err := authority.Leaf(host)
		d.check(err)
		client := ""
		if demands {
			client = fmt.Sprintf(", client: {ca: %q}", authority.CertPEM)
		}
		return fmt.Sprintf("{id: %[1]s, snis: [%[1]s], cert: %q, key: %q%s}", host, leaf.CertPEM, leaf.KeyPEM, client)
	}
	var plane *plane
	apply := func(laterDemands bool) {
		revision, err := s.sync(t.Context(), "shop", fmt.Sprintf("ssls: [%s, %s]\nroutes: [{id: all, uris: [/*], upstream: {nodes: [{host: 127.0.0.1, port: %s, weight: 1}]}}]",
			ssl("always.test", true), ssl("later.test", laterDemands), port))
		d.check(err)
		if plane == nil {
			plane = s.startEnvoyAt(t, "shop", envoys[0], "127.0.0.1")
		}
		d.check(s.wait(t.Context(), "shop", revision, 1))
		d.check(plane.settled(t.Context()))
	}
	apply(false)

	// connect returns a function that sends a request on one connection, and expects a status.
	connect := func(host string, certificates ...tls.Certificate) func(want int) {
		conn, err := tls.Dial("tcp", plane.gate.HTTPS, &tls.Config{ServerName: host, RootCAs: authority.Pool(), Certificates: certificates})
		d.check(err)
		t.Cleanup(func() { _ = conn.Close() })
		responses := bufio.NewReader(conn)
		return func(want int) {
			t.Helper()
			_, err := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", host)
			d.check(err)
			resp, err := http.ReadResponse(responses, nil)
			d.check(err)
			defer resp.Body.Close()
			_, err = io.Copy(io.Discard, resp.Body)
			d.check(err)
			if resp.StatusCode != want {
				t.Errorf("%s: status %d, want %d", host, resp.StatusCode, want)
			}
		}
	}
	client, err := authority.Leaf("client.test")
	d.check(err)
	certified, anonymous := connect("always.test", client.TLS), connect("later.test")
	certified(http.StatusOK)
	anonymous(http.StatusOK)

	server := cluster.Members[0]
	d.check(server.Stop())
	server.Binary, cluster.Binary = muster, muster
	d.check(server.Start())
	d.check(cluster.Ready(t.Context(), server))
	apply(true)
	certified(http.StatusOK)
	anonymous(http.StatusForbidden)
	connect("later.test", client.TLS)(http.StatusOK)
}
