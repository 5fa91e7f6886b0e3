package gateway

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/musterhq/muster/internal/routeindex"
	"github.com/musterhq/muster/wire"
)

func TestVirtualHost_ManyRoutesKeepTheirOrder(t *testing.T) {
	respond := func(status int, match string) string {
		return fmt.Sprintf(`{"match":{%s},"directResponse":{"status":%d}}`, match, status)
	}
	routes := []string{
		respond(201, `"prefix":"/","headers":[{"name":":method","stringMatch":{"exact":"POST"}}]`),
		respond(202, `"prefix":"/API/S7/CASE","caseSensitive":false`),
	}
	for i := range routeindex.MaxListed {
		routes = append(routes, respond(400+i, fmt.Sprintf(`"prefix":"/api/s%d/"`, i)),
			respond(500+i, fmt.Sprintf(`"prefix":"/","headers":[{"name":%q,"stringMatch":{"prefix":"/api/s%d/"}}]`, wire.PathHeader, i)))
	}
	l := newLab(t, catchAll(append(routes, respond(203, `"prefix":"/api"`))...))
	for _, c := range []struct {
		method, path, stripped string
		want                   int
	}{
		{http.MethodGet, "/api/s17/x", "/api/s17/x", 417},
		{http.MethodPost, "/api/s17/x", "/api/s17/x", 201},
		{http.MethodGet, "/api/s7/case", "/api/s7/case", 202},
		{http.MethodGet, "/api/s17;a/x", "/api/s17/x", 517},
		{http.MethodGet, "/api;a/s17/x", "/api/s17/x", 517},
		{http.MethodGet, "/api/s17", "/api/s17", 203},
		{http.MethodGet, "/other", "/other", 404},
	} {
		if got := l.do(c.method, c.path, header(wire.PathHeader, c.stripped)).status; got != c.want {
			t.Errorf("%s %s: status %d, want %d", c.method, c.path, got, c.want)
		}
	}
}
