package pebble

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"strings"
)

// Step is a kind of request, named by the first segment of its path at Pebble.
type Step string

// The steps of an order, and the requests for an account and for a renewal window.
const (
	NewAccount    Step = "sign-me-up"
	NewOrder      Step = "order-plz"
	Authorization Step = "authZ"
	Challenge     Step = "chalZ"
	Finalize      Step = "finalize-order"
	Download      Step = "certZ"
	Account       Step = "my-account"
	RenewalInfo   Step = "draft-ietf-acme-ari-03"
)

// Unreachable begins the names that lead to no data plane: their HTTP-01 challenges get 404.
const Unreachable = "typo"

// Request is a client's request to the CA.
type Request struct {
	*http.Request
	Step Step
	// Payload is the signed JSON, or empty.
	Payload string
}

// Interceptor handles a request in place of the CA, which forward calls.
type Interceptor func(w http.ResponseWriter, r Request, forward func(http.ResponseWriter))

// Intercept replaces the interceptor of all requests. It may be nil.
func (c *CA) Intercept(interceptor Interceptor) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.interceptor = interceptor
}

// Requests counts those of a step, including the intercepted ones.
func (c *CA) Requests(step Step) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.requests[step]
}

// RouteTo sends HTTP-01 challenges to the data planes at these addresses, in turn. Pebble makes three requests for each
// challenge, and all must succeed.
func (c *CA) RouteTo(addrs ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.planes = addrs
}

// startProxies sets URL, and returns the port of the load balancer.
func (c *CA) startProxies(api string, identity tls.Certificate) uint16 {
	silent := slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // tests kill clients
	forward := func(w http.ResponseWriter, r *http.Request, scheme, addr string) {
		// The Host header stays: Pebble builds its URLs from it, and data planes route by it.
		rewrite := func(p *httputil.ProxyRequest) { p.Out.URL.Scheme, p.Out.URL.Host = scheme, addr }
		(&httputil.ReverseProxy{Rewrite: rewrite, Transport: c.transport, ErrorLog: silent}).ServeHTTP(w, r)
	}
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request, toPebble := readRequest(r), func(w http.ResponseWriter) { forward(w, r, "https", api) }
		c.mu.Lock()
		c.requests[request.Step]++
		interceptor := c.interceptor
		c.mu.Unlock()
		if interceptor == nil {
			toPebble(w)
		} else {
			interceptor(w, request, toPebble)
		}
	}))
	front.Config.ErrorLog, front.TLS = silent, &tls.Config{Certificates: []tls.Certificate{identity}, MinVersion: tls.VersionTLS12}
	front.StartTLS()
	balancer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.mu.Lock()
		c.challenges++
		planes, turn := c.planes, c.challenges
		c.mu.Unlock()
		if len(planes) == 0 || strings.HasPrefix(r.Host, Unreachable) {
			http.NotFound(w, r)
		} else {
			forward(w, r, "http", planes[turn%len(planes)])
		}
	}))
	c.servers, c.URL = append(c.servers, front, balancer), front.URL+"/dir"
	return netip.MustParseAddrPort(balancer.Listener.Addr().String()).Port()
}

// readRequest leaves the body readable. Pebble reports whatever is malformed.
func readRequest(r *http.Request) Request {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	var signed struct {
		Payload string `json:"payload"`
	}
	_ = json.Unmarshal(body, &signed)
	payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload)
	step, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return Request{r, Step(step), string(payload)}
}
