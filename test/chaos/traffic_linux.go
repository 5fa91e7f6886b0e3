package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// shopFile has a catch-all route, which would serve the path of a guarded route that is missing.
// Envoy runs hmac-auth in its agent.
const shopFile = `
settings: {keep_escaped_slashes: true} # without it, the upgrade from the last release would wait for a remedy
consumers: [{username: ann, plugins: {key-auth: {key: ann-key}}}]
services:
- id: shop
  upstream: {nodes: [{host: 127.0.0.1, port: %d}]}
  routes:
  - {id: all, uris: [/*]}
  - {id: key, uris: [/key/*], plugins: {key-auth: {hide_credentials: true}}}
  - {id: hmac, uris: [/hmac/*], plugins: {hmac-auth: {hide_credentials: true}}}
  - {id: revision, uris: [/revision], plugins: {proxy-rewrite: {uri: /0}}}
  - {id: staged, uris: [/staged], plugins: {proxy-rewrite: {uri: /0}}}
`

// slowPath takes the upstream longer than a data plane's shutdown delay.
const slowPath = "/slow"

// echoPath is the upstream. It responds with the request's path.
func echoPath(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == slowPath {
		sleep.For(r.Context(), 2*shutdownDelay)
	}
	if strings.HasPrefix(r.URL.Path, failingPath) {
		w.WriteHeader(http.StatusInternalServerError)
	}
	_, _ = io.WriteString(w, r.URL.Path)
}

// probe is a request to the shop and its expected status.
type probe struct {
	path, key, userAgent string
	want                 int
}

var probes = []probe{
	{path: "/open", want: http.StatusOK},
	{path: "/key/1", want: http.StatusUnauthorized},
	{path: "/key/1", key: "ann-key", want: http.StatusOK},
	{path: "/hmac/1", want: http.StatusUnauthorized},
	{path: "/revision", want: http.StatusOK},
}

var errUnguarded = errors.New("a guarded path was served without credentials")

// connecting opens a connection for each request.
var connecting = &http.Client{Timeout: convergeLimit, Transport: &http.Transport{DisableKeepAlives: true}}

// send returns the body of a response with the expected status.
func (p probe) send(client *http.Client, origin string) (string, error) {
	req, err := http.NewRequest(http.MethodGet, origin+p.path, nil)
	if err != nil {
		return "", err
	}
	if p.key != "" {
		req.Header.Set("Apikey", p.key)
	}
	if p.userAgent != "" {
		req.Header.Set("User-Agent", p.userAgent)
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch resp.StatusCode {
	case p.want:
		return string(body), err
	case http.StatusOK:
		return "", fmt.Errorf("%s: %w", p.path, errUnguarded)
	}
	return "", fmt.Errorf("%s: status %d, want %d: %s", req.URL, resp.StatusCode, p.want, strings.TrimSpace(string(body)))
}

func (s *site) origin() string { return "http://" + s.addr(0) }

// ready is a load balancer's health check.
func (s *site) ready() error {
	_, err := probe{path: "/readyz", want: http.StatusOK}.send(connecting, "http://"+s.addr(1))
	return err
}

// await returns when a data plane that was started is ready and serves.
func (s *site) await(ctx context.Context) error {
	return until(ctx, healLimit, s.id+" serves after its start", func() error {
		if err := s.ready(); err != nil {
			return err
		}
		_, err := probes[0].send(connecting, s.origin())
		return err
	})
}

// requestInterval is the pause between two requests to one data plane.
const requestInterval = 100 * time.Millisecond

// load sends requests as a load balancer would, alternating between a kept connection and new ones.
// Only a kill excuses a failed request, and only a stop excuses a data plane that is not ready.
// Nothing excuses a guarded path that is served.
func (s *sites) load(ctx context.Context, p *site) {
	keeping := &http.Client{Timeout: convergeLimit, Transport: &http.Transport{}}
	defer keeping.CloseIdleConnections()
	for i := 0; sleep.For(ctx, requestInterval); i++ {
		killed, stopped, asked := during(&p.outages), during(&p.stops), time.Now()
		err := p.ready()
		if stopped() && (err != nil || time.Since(asked) > shutdownDelay/4) {
			continue // not ready, or the response is too old to act on
		}
		if err == nil {
			_, err = probes[i%len(probes)].send([]*http.Client{keeping, connecting}[i%2], p.origin())
			s.requests.Add(1)
		}
		if errors.Is(err, errUnguarded) || (err != nil && !killed()) {
			s.report("%s: %v", p.id, err)
		}
	}
}

// during returns a function that reports whether a phase, which is odd while it lasts, has
// overlapped the time since this call.
func during(phase interface{ Load() int64 }) func() bool {
	before := phase.Load()
	return func() bool { return before%2 == 1 || phase.Load() != before }
}

// report records a violation for the next check.
func (s *sites) report(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.broken) < 20 {
		s.broken = append(s.broken, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
	}
}

// take returns the violations since its last call.
func (s *sites) take() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.broken
	s.broken = nil
	return taken
}
