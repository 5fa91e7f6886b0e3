package e2e

import (
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/internal/rawhttp"
)

const slashRoutes = `
upstreams: [{id: u, nodes: {"ADDRESS": 1}}]
routes:
- {id: site, uri: /*, upstream_id: u}
- {id: files, hosts: [shop.test], uri: /a/b/*, upstream_id: u, plugins: {key-auth: {}}}
- {id: public, hosts: [shop.test], uri: /a/b/a/*, upstream_id: u}
- {id: keys, uri: "/b/:id/a", upstream_id: u, plugins: {key-auth: {}}}
`

var (
	// guardedBySlashRoutes matches the paths for which slashRoutes demand a key.
	guardedBySlashRoutes = regexp.MustCompile(`^/a/b/(a?|[^a].*|a[^/].*)$|^/b/[^/]+/a$`)
	withDotSegment       = regexp.MustCompile(`/\.\.?(/|;|%3B|$)`)
	repeatedSlashes      = regexp.MustCompile(`//+`)
	pathParameters       = regexp.MustCompile(`;[^/]*`)
)

// TestBehaviour_SlashSpellings sends random paths without a key. No upstream may find a
// guarded path or a dot segment in what it gets, and all data planes must forward the same.
func TestBehaviour_SlashSpellings(t *testing.T) {
	t.Parallel()
	l := newSpellingLab(t)
	l.planes = l.site.planes(t, l.id)
	l.apply(t, strings.ReplaceAll(slashRoutes, "ADDRESS", startTargetEcho(t)))
	const paths = 3000
	var kept int
	for range paths {
		path := randomSlashPath(l.random)
		got := forwardedPath(t, l.planes[0].gate.HTTP, path)
		for _, p := range l.planes[1:] {
			other := forwardedPath(t, p.gate.HTTP, path)
			checkReadings(t, p.name+": "+path, other)
			if other != got && !strings.Contains(path, ".;") { // Envoy 1.38 refuses /..; where the others resolve it
				t.Errorf("%s: %s forwards %q, and %s %q", path, l.planes[0].name, got, p.name, other)
			}
		}
		checkReadings(t, l.planes[0].name+": "+path, got)
		if got != "" && got != path && got != repeatedSlashes.ReplaceAllString(path, "/") && !strings.ContainsAny(path, `.\`) && !strings.Contains(path, "%2e") {
			t.Errorf("%s arrives as %s", path, got)
		}
		if strings.Contains(got, "//") || strings.Contains(got, "%2F") {
			kept++
		}
	}
	if kept < paths/20 {
		t.Errorf("the test shows little: only %d paths have kept their slashes", kept)
	}
}

func randomSlashPath(r *rand.Rand) (path string) {
	slashes := strings.Fields(`/ / / / / / / / // // %2F %2F %2f %5C \ /%2F`)
	segments := strings.Fields(`a a a a a a a a b b b b b b b b c .. . %2e%2e ..;x ..%3B a;x`)
	for i := range 2 + r.IntN(4) {
		if i == 0 && r.IntN(10) > 0 {
			path = "/"
		} else {
			path += slashes[r.IntN(len(slashes))]
		}
		path += segments[r.IntN(len(segments))]
	}
	return path
}

// checkReadings applies what upstreams do to a path, in every order.
func checkReadings(t *testing.T, about, path string) {
	t.Helper()
	steps := []func(string) string{
		strings.NewReplacer("%2F", "/", "%2f", "/").Replace,
		strings.NewReplacer("%5C", "/").Replace,
		func(p string) string { return repeatedSlashes.ReplaceAllString(p, "/") },
		func(p string) string { return pathParameters.ReplaceAllString(p, "") },
	}
	for pending := []string{path}; len(pending) > 0; pending = pending[1:] {
		reading := pending[0]
		if guardedBySlashRoutes.MatchString(reading) || withDotSegment.MatchString(reading) || strings.HasPrefix(reading, "//") {
			t.Errorf("%s arrives as %s, which an upstream may read as %s", about, path, reading)
			return
		}
		for _, step := range steps {
			if next := step(reading); next != reading { // which is shorter
				pending = append(pending, next)
			}
		}
	}
}

const targetHeader = "x-target"

// startTargetEcho returns the address of an upstream that responds with each request's target in targetHeader.
func startTargetEcho(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(rawhttp.Serve(listener, rawhttp.Protocol{}, func(s rawhttp.Stream, request rawhttp.Head) {
		_, _ = io.Copy(io.Discard, s) // after an error, the data plane has left
		_ = s.WriteHead(rawhttp.Head{Status: upstreamStatus, Fields: []rawhttp.Field{{Name: "Content-Length", Value: "0"}, {Name: targetHeader, Value: request.Target}}})
	}))
	return listener.Addr().String()
}

// forwardedPath returns what the upstream gets of a path, "" if the data plane responds with 400 or 401. It follows
// a redirect to the merged path.
func forwardedPath(t *testing.T, addr, path string) string {
	t.Helper()
	s, hangUp, err := rawhttp.Dial(addr, rawhttp.Protocol{}, time.Now().Add(ackTimeout))
	if err != nil {
		t.Fatal(err)
	}
	defer hangUp()
	_ = s.Conn().SetLinger(0) // so many connections in TIME_WAIT would use up the ports
	if err := s.WriteHead(rawhttp.Head{Method: http.MethodGet, Target: path, Fields: hostField("shop.test").fields, Last: true}); err != nil {
		t.Fatal(err)
	}
	response, err := s.ReadHead()
	for _, field := range response.Fields {
		if strings.EqualFold(field.Name, targetHeader) {
			return field.Value
		}
		if strings.EqualFold(field.Name, "location") && field.Value != path {
			return forwardedPath(t, addr, field.Value)
		}
	}
	if response.Status != http.StatusBadRequest && response.Status != http.StatusUnauthorized {
		t.Fatalf("%s: status %d: %v", path, response.Status, err)
	}
	return ""
}
