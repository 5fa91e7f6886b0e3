package gateway

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"testing"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
)

// statusOn returns a function that sends a request on a connection, and returns its status or 0.
func statusOn(conn net.Conn) func() int {
	r := bufio.NewReader(conn)
	return func() int {
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: m.test\r\n\r\n"); err != nil {
			return 0
		}
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			return 0
		}
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body)
		return resp.StatusCode
	}
}

func TestTLS_OpenConnectionFollowsTheClientCA(t *testing.T) {
	ca, former, next := newAuthority(t, "ca"), newAuthority(t, "former"), newAuthority(t, "next")
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), ca.certificate(t, "ssl/m", "m", "m.test"), former.validation("ssl/m/ca"),
		httpsListener(chain("ssl/m", "ssl/m/ca", "m.test")), catchAll(to("/", "c")))...)
	conn, err := l.dialTLS(&tls.Config{ServerName: "m.test", RootCAs: ca.pool(), Certificates: []tls.Certificate{former.pair(t, "client")}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	status := statusOn(conn)
	for i, step := range []struct {
		trusted *authority
		want    int
	}{{former, http.StatusOK}, {former, http.StatusOK}, {next, http.StatusMisdirectedRequest}} {
		l.apply(step.trusted.validation("ssl/m/ca"))
		if got := status(); got != step.want {
			t.Errorf("step %d: status %d, want %d", i, got, step.want)
		}
	}
}

func TestStream_OpenConnectionFollowsItsRestriction(t *testing.T) {
	const name = streamPrefix + "db"
	denying := func(address string) named {
		return res(name, fromJSON(&listenerv3.Listener{}, fmt.Sprintf(`{"name": %q, "address": {"socket_address": {"address": "127.0.0.1", "port_value": 0}},
			"filter_chains": [{"filters": [
				{"name": "ip", "typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC", "stat_prefix": "s", "rules": {"action": "DENY",
					"policies": {"p": {"permissions": [{"any": true}], "principals": [{"remote_ip": {"address_prefix": %q, "prefix_len": 32}}]}}}}},
				{"name": "tcp", "typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix": "s", "cluster": "c"}}]}]}`,
			name, address)))
	}
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), denying("192.0.2.1"))...)
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.gw.streams[name].socket.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	status := statusOn(conn)
	for _, step := range []struct {
		denied string
		want   int
	}{{"192.0.2.1", http.StatusOK}, {"192.0.2.2", http.StatusOK}, {"127.0.0.1", 0}} {
		l.apply(denying(step.denied))
		if got := status(); got != step.want {
			t.Errorf("with %s denied: status %d, want %d", step.denied, got, step.want)
		}
	}
}

func TestStream_OpenConnectionFollowsItsOwnRoute(t *testing.T) {
	const name = streamPrefix + "db"
	route := func(from string, bits int, cluster string) string {
		return fmt.Sprintf(`{"filter_chain_match": {"source_prefix_ranges": [{"address_prefix": %q, "prefix_len": %d}]}, "filters": [{"name": "tcp",
			"typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix": "s", "cluster": %q}}]}`, from, bits, cluster)
	}
	listener := func(routes string) named {
		return res(name, fromJSON(&listenerv3.Listener{}, fmt.Sprintf(`{"name": %q, "address": {"socket_address": {"address": "127.0.0.1", "port_value": 0}},
			"filter_chains": [%s]}`, name, routes)))
	}
	first, wider := route("127.0.0.0", 16, "db"), route("127.0.0.0", 8, "public")
	for _, c := range []struct {
		name, routes string
		want         int
	}{
		{"narrowed, with the client", route("127.0.0.0", 24, "db"), http.StatusOK},
		{"another upstream", route("127.0.0.0", 16, "public"), http.StatusOK},
		{"a more specific route is added", first + "," + route("127.0.0.1", 32, "public"), http.StatusOK},
		{"narrowed, without the client", route("127.0.1.0", 24, "db") + "," + wider, 0},
		{"deleted", wider, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t, slices.Concat(edsCluster("db", echo(t, "a").URL), edsCluster("public", echo(t, "b").URL), []named{listener(first + "," + wider)})...)
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.gw.streams[name].socket.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			status := statusOn(conn)
			if got := status(); got != http.StatusOK {
				t.Fatalf("status %d before the change", got)
			}
			l.apply(listener(c.routes))
			if got := status(); got != c.want {
				t.Errorf("status %d, want %d", got, c.want)
			}
		})
	}
}

// The table in which a virtual host is first rejected already has the closed one.
func TestApply_RefusedNewVirtualHostIsClosed(t *testing.T) {
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), catchAll(to("/", "c")))...)
	l.refuses(vhost("x|", []string{"x.test/*"}, `{"match":{"prefix":"/"}}`))
	if got := l.do("GET", "/p", hostIs("x.test")); got.status != http.StatusServiceUnavailable {
		t.Errorf("status %d", got.status)
	}
}
