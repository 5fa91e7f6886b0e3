package gateway

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestForwardAuth_AnOversizedAnswerStillDecides(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Forwarded-Uri") == "/refused" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, strings.Repeat("x", maxAuthAnswer+1)) // the gateway may stop reading
	}))
	t.Cleanup(service.Close)
	for _, optional := range []bool{true, false} {
		resources := append(edsCluster("auth", service.Listener.Addr().String()), edsCluster("a", echo(t, "a").Listener.Addr().String())...)
		l := newLab(t, append(resources, catchAll(to("/", "a")))...)
		l.apply(res("muster", routeConfiguration("key-hide", fmt.Sprintf(
			`{"@type":"type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute","sourceCode":{"inlineString":%q},
			"filterContext":{"service":{"cluster":"auth","host":"auth.test","path":"/","timeout":60000,"optional":%t,"failed":"403"}}}`,
			compilerScript(t, "forward_auth.lua"), optional))))
		for path, want := range map[string]int{"/refused": http.StatusUnauthorized, "/allowed": http.StatusOK} {
			if got := l.do(http.MethodGet, path).status; got != want {
				t.Errorf("%s with allow_degradation %t: status %d, want %d", path, optional, got, want)
			}
		}
	}
}

// A client that ends the call to the service, by closing its side of the connection, has not made the
// service unavailable.
func TestForwardAuth_AClientCannotCauseDegradation(t *testing.T) {
	asked := make(chan struct{})
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Forwarded-Uri") == "/refused" {
			asked <- struct{}{}
			<-r.Context().Done()
		}
	}))
	t.Cleanup(service.Close)
	var admitted atomic.Int32
	node := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refused" {
			admitted.Add(1)
		}
	}))
	t.Cleanup(node.Close)
	resources := append(edsCluster("auth", service.Listener.Addr().String()), edsCluster("a", node.Listener.Addr().String())...)
	l := newLab(t, append(resources, catchAll(to("/", "a")))...)
	l.apply(res("muster", routeConfiguration("key-hide", fmt.Sprintf(
		`{"@type":"type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute","sourceCode":{"inlineString":%q},
		"filterContext":{"service":{"cluster":"auth","host":"auth.test","path":"/","timeout":60000,"optional":true,"failed":"403"}}}`,
		compilerScript(t, "forward_auth.lua")))))
	for range 20 {
		l.do(http.MethodGet, "/allowed") // leaves an idle connection to the node
		conn, err := net.Dial("tcp", strings.TrimPrefix(l.base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(conn, "DELETE /refused HTTP/1.1\r\nHost: a.test\r\n\r\n") // a failure shows below
		<-asked
		_ = conn.(*net.TCPConn).CloseWrite()
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	}
	node.Close() // waits for its handlers
	if n := admitted.Load(); n > 0 {
		t.Errorf("%d of 20 requests reached the node without the service's consent", n)
	}
	if failing := l.gw.plugins.FailingDependencies(); len(failing) > 0 {
		t.Errorf("clients made the service count as failing: %v", failing)
	}
}

func TestForwardAuth_ReportsAFailingService(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("X-Forwarded-Uri") {
		case "/refused":
			w.WriteHeader(http.StatusUnauthorized)
		case "/long":
			_, _ = io.WriteString(w, strings.Repeat("x", maxAuthAnswer+1)) // the gateway may stop reading
		case "/failed":
			w.WriteHeader(http.StatusBadGateway)
		case "/closed":
			panic(http.ErrAbortHandler)
		case "/slow":
			<-r.Context().Done()
		}
	}))
	t.Cleanup(service.Close)
	for path, want := range map[string]string{"/": "", "/refused": "", "/long": "", "/failed": "status 502", "/closed": "EOF", "/slow": "deadline exceeded"} {
		timeout := 60000
		if path == "/slow" {
			timeout = 1
		}
		resources := append(edsCluster("auth", service.Listener.Addr().String()), edsCluster("a", echo(t, "a").Listener.Addr().String())...)
		l := newLab(t, append(resources, catchAll(to("/", "a")))...)
		l.apply(res("muster", routeConfiguration("key-hide", fmt.Sprintf(
			`{"@type":"type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute","sourceCode":{"inlineString":%q},
			"filterContext":{"service":{"cluster":"auth","host":"auth.test","path":"/","timeout":%d,"optional":true,"failed":"403"}}}`,
			compilerScript(t, "forward_auth.lua"), timeout))))
		l.do(http.MethodGet, path)
		got := ""
		for _, d := range l.gw.plugins.FailingDependencies() {
			got += d.GetKind() + " " + d.GetAddress() + ": " + d.GetCause()
		}
		if (got != "" || want != "") && (want == "" || !strings.HasPrefix(got, "forward-auth auth.test: ") || !strings.HasSuffix(got, want)) {
			t.Errorf("%s: got %q, want the cause %q", path, got, want)
		}
	}
}
