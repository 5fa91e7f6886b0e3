//go:build e2e

package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
)

// Routes of level 4 leave their expressions and scripts to filters. A connection that a release configured gets
// such routes while it drains. It must serve them like a new connection, or refuse.
func TestUpgrade_SharedExpressionsOnDrainingConnections(t *testing.T) {
	const credentials, none = "Authorization: Basic YWw6cHc=", "Accept: */*"
	type request struct {
		path, header, want string
		atLevel1           string // on a connection of 68ca236; "" if the release lacks a plugin that is no guard
	}
	requests := []request{
		{"/basic", none, `401 Basic realm="basic"`, "401 "},
		{"/basic", "Apikey: al-key", `401 Basic realm="basic"`, "401 "},
		{"/basic", "Authorization: Basic YWw6bm8=", `401 Basic realm="basic"`, "401 "},
		{"/basic", "X-Muster-Basic: al-key", `401 Basic realm="basic"`, "401 "},
		{"/basic", credentials, "200 GET 127.0.0.1 al", "200 GET 127.0.0.1 al"},
		{"/guest", credentials, "200 GET 127.0.0.1 al", "403 "},
		{"/guest", none, "200 GET 127.0.0.1 guest", "403 "},
		{"/jwt", none, `401 Bearer realm="jwt"`, "401 "},
		{"/jwt", "Apikey: al-key", `401 Bearer realm="jwt"`, "401 "},
		{"/jwt", "X-Muster-Key: Bearer al-key", `401 Bearer realm="jwt"`, "401 "},
		{"/address", "X-Client: 192.0.2.1", "403 ", "403 "},
		{"/address", "X-Client: 192.0.2.2", "200 GET 192.0.2.2", "403 "},
		{"/method", none, "200 PUT 127.0.0.1", ""},
	}
	for _, release := range []string{"68CA236", "4413781"} {
		t.Run(release, func(t *testing.T) {
			d := &deployment{t: t}
			cluster, err := control.StartCluster(t.Context(), released(t, release), t.TempDir(), 1)
			d.check(err)
			t.Cleanup(cluster.Close)
			s := &site{Dev: &control.Dev{API: cluster.API}, drainSeconds: 10_000_000} // so that no response closes the connection
			s.group(t, "shop")
			upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Seen", r.Method+" "+r.Header.Get("X-Real-Ip")+" "+r.Header.Get("X-Consumer-Username")+r.Header.Get("X-Muster-Basic"))
			}))
			t.Cleanup(upstream.Close)
			_, port, _ := net.SplitHostPort(upstream.Listener.Addr().String())
			var plane *plane
			apply := func(config string) {
				revision, err := s.sync(t.Context(), "shop", strings.ReplaceAll(config, "UPSTREAM", "upstream: {nodes: [{host: 127.0.0.1, port: "+port+", weight: 1}]}"))
				d.check(err)
				if plane == nil {
					plane = s.startEnvoyAt(t, "shop", envoys[0], "127.0.0.1")
				}
				d.check(s.wait(t.Context(), "shop", revision, 1))
				d.check(plane.settled(t.Context()))
			}
			// connect returns a function that sends requests on one connection.
			connect := func(name string, level1 bool) func(...request) {
				conn, err := net.Dial("tcp", plane.gate.HTTP)
				d.check(err)
				t.Cleanup(func() { _ = conn.Close() })
				responses := bufio.NewReader(conn)
				return func(requests ...request) {
					for _, r := range requests {
						if level1 {
							r.want = r.atLevel1
						}
						_, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: shop.test\r\n%s\r\n\r\n", r.path, r.header)
						d.check(err)
						resp, err := http.ReadResponse(responses, nil)
						d.check(err)
						_, err = io.Copy(io.Discard, resp.Body)
						d.check(errors.Join(err, resp.Body.Close()))
						if got := fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Seen"), resp.Header.Get("Www-Authenticate")); r.want != "" && got != r.want {
							t.Errorf("%s connection, %s with %s: got %q, want %q", name, r.path, r.header, got, r.want)
						}
					}
				}
			}
			apply("routes: [{id: basic, uris: [/basic], UPSTREAM}]")
			old := connect("old", release == "68CA236")
			old(request{"/basic", none, "200 GET 127.0.0.1", "200 GET"})

			server := cluster.Members[0]
			d.check(server.Stop())
			server.Binary, cluster.Binary = muster, muster
			d.check(server.Start())
			d.check(cluster.Ready(t.Context(), server))
			d.await("the level is raised", func() error {
				_, err := cluster.CLI(t.Context(), "", "group", "update", "shop", "--level", "4", "--force")
				return err
			})
			apply(`
consumers: [{username: al, plugins: {key-auth: {key: al-key}, basic-auth: {username: al, password: pw}}}, {username: guest}]
routes:
- {id: basic, uris: [/basic], UPSTREAM, plugins: {basic-auth: {}}}
- {id: guest, uris: [/guest], UPSTREAM, plugins: {basic-auth: {anonymous_consumer: guest}}}
- {id: jwt, uris: [/jwt], UPSTREAM, plugins: {jwt-auth: {}}}
- {id: address, uris: [/address], UPSTREAM, plugins: {real-ip: {source: http_x_client}, ip-restriction: {blacklist: [192.0.2.1]}}}
- {id: method, uris: [/method], UPSTREAM, plugins: {proxy-rewrite: {method: PUT}}}`)
			old(requests...)
			connect("new", false)(requests...)
		})
	}
}
