package gateway

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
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
