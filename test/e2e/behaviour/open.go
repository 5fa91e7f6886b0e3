package behaviour

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/sleep"
)

// drainsComment marks a configuration that changes listeners when it is applied.
var drainsComment = regexp.MustCompile(`(?m)^# drains: \S`)

// Drains reports whether a configuration declares that applying it changes listeners. Envoy then
// closes open connections, so the steps after it use new ones.
func Drains(config string) bool { return drainsComment.MatchString(config) }

// Preceding returns the configuration that a running data plane serves before it gets config. It
// answers every request itself, and has the certificates of config, so that TLS connections can be
// opened early.
func Preceding(config string) (string, error) {
	var certificates struct {
		Ssls []any `yaml:"ssls,omitempty"`
	}
	if !Drains(config) && strings.Contains(config, "ssls:") {
		if err := yaml.Unmarshal([]byte(config), &certificates); err != nil {
			return "", err
		}
	}
	text := []byte{}
	if len(certificates.Ssls) > 0 {
		var err error
		if text, err = yaml.Marshal(certificates); err != nil {
			return "", err
		}
	}
	// sync leaves the settings alone unless a file has some.
	return string(text) + "settings: {}\nroutes: [{id: preceding, uri: /*, plugins: {mocking: {response_status: 202, response_example: preceding}}}]\n", nil
}

// Prepare opens the connections of a case's first steps to a data plane that serves the Preceding
// configuration, and checks that it does. The next Run at that data plane uses these connections,
// and opens more before each configuration that a step applies.
func (c *Case) Prepare(ctx context.Context, w *World, gate Gate) error {
	w.early.use(gate)
	w.openEarly(ctx, gate, c.Configs[FirstConfig], c.Steps)
	// Connections are accepted in order, so the response also shows that the others were accepted.
	path := "/" + rand.Text()
	probe := Step{Send: "GET http://preceding.test" + path, Expect: Expect{Status: http.StatusAccepted}}
	if err := probe.Expect.compare(w.send(ctx, Gate{HTTP: gate.HTTP}, probe, 0)); err != nil {
		return fmt.Errorf("the preceding configuration: %w", err)
	}
	// A data plane that has served other cases has counted their requests, and may log them late.
	if slices.ContainsFunc(c.Steps, func(s Step) bool { return s.Expect.Logged != nil }) {
		if err := awaitLogged(ctx, gate.Log, path); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(c.Steps, func(s Step) bool { return s.Expect.Metrics != nil }) {
		var err error
		w.metricsBefore[gate], err = get(ctx, gate.Metrics)
		return err
	}
	return nil
}

func awaitLogged(ctx context.Context, file, text string) error {
	ctx, cancel := context.WithTimeout(ctx, logDelay)
	defer cancel()
	for {
		log, err := os.ReadFile(file)
		if err != nil || strings.Contains(string(log), text) {
			return err
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			return errors.New("the request to the preceding configuration was not logged")
		}
	}
}

// maxEarly bounds the connections that are opened early for one step.
const maxEarly = 50

// openEarly opens connections for the steps between config and the next apply. A connection that
// fails is left out: its port or certificate may come with the next configuration.
func (w *World) openEarly(ctx context.Context, gate Gate, config string, steps []Step) {
	for _, s := range steps {
		if s.Apply != "" {
			return
		}
		if !s.request() || s.needsNewConnection() || (Drains(config) && !s.Draining) {
			continue
		}
		n := min(max(s.Times, 1), maxEarly)
		if s.Follow {
			n *= 3 // to the login, back from it, and to the page
		}
		t, _ := s.target() // Parse has checked it
		for range n {
			to := endpointOf(gate, s, t)
			if conn, err := w.dial(ctx, to); err == nil {
				w.early.put(to, conn)
			}
		}
	}
}

// needsNewConnection reports whether a step tests how a connection begins.
func (s Step) needsNewConnection() bool {
	return s.Port != "" || s.Preface != "" || s.Expect.Fails || s.Expect.ServedCert != ""
}

// endpoint is everything that determines a connection.
type endpoint struct {
	gate                  Gate
	tls, http2, draining  bool
	client, port, preface string
	sni, clientCert       string
}

func endpointOf(gate Gate, s Step, t target) endpoint {
	to := endpoint{gate: gate, tls: t.tls, draining: s.Draining, client: s.Client, port: s.Port, preface: s.Preface}
	if t.tls {
		to.http2, to.sni, to.clientCert = s.HTTP2 || s.GRPC != "", s.SNI, s.ClientCert
		if to.sni == "" {
			to.sni, _, _ = strings.Cut(t.host, ":")
		}
	}
	return to
}

// connect returns a connection that was opened early, or else a new one.
func (w *World) connect(ctx context.Context, to endpoint, s Step) (net.Conn, error) {
	if !s.needsNewConnection() {
		if conn := w.early.take(to); conn != nil {
			return conn, nil
		}
	}
	return w.dial(ctx, to)
}

// dial opens a connection, sends its preface and completes its TLS handshake.
func (w *World) dial(ctx context.Context, to endpoint) (net.Conn, error) {
	addr := to.gate.HTTP
	if to.tls {
		addr = to.gate.HTTPS
	}
	if to.port != "" {
		host, _, err := net.SplitHostPort(to.gate.HTTP)
		if err != nil {
			return nil, err
		}
		addr = net.JoinHostPort(host, fmt.Sprint(w.ports[to.port]))
	}
	var dialer net.Dialer
	if to.client != "" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(to.client)}
	}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if to.preface != "" {
		if _, err := fmt.Fprint(conn, to.preface, "\r\n"); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	if !to.tls {
		return conn, nil
	}
	config := &tls.Config{ServerName: to.sni, RootCAs: w.authority.Pool(), MinVersion: tls.VersionTLS12}
	if to.http2 {
		config.NextProtos = []string{"h2"}
	}
	if to.clientCert != "" {
		leaf, err := w.authority.Leaf(to.clientCert)
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		config.Certificates = []tls.Certificate{leaf.TLS}
	}
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secure, nil
}

// earlyConnections holds connections that were opened before a configuration was applied. It is
// safe for concurrent use.
type earlyConnections struct {
	mu    sync.Mutex
	gates []Gate // those that get such connections
	idle  map[endpoint][]earlyConnection
	taken int
}

type earlyConnection struct {
	net.Conn
	opened time.Time
}

// prefaceTime is how long a connection that has negotiated HTTP/2 may wait for its request. The
// embedded gateway closes it after 10 s without a preface.
const prefaceTime = 5 * time.Second

func (e *earlyConnections) use(gate Gate) {
	e.close(gate)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.gates = append(e.gates, gate)
}

func (e *earlyConnections) used(gate Gate) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.gates, gate)
}

func (e *earlyConnections) put(to endpoint, conn net.Conn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.idle == nil {
		e.idle = map[endpoint][]earlyConnection{}
	}
	e.idle[to] = append(e.idle[to], earlyConnection{conn, time.Now()})
}

// take returns nil if there is none.
func (e *earlyConnections) take(to endpoint) net.Conn {
	e.mu.Lock()
	defer e.mu.Unlock()
	idle := e.idle[to]
	if len(idle) == 0 || (to.http2 && time.Since(idle[0].opened) > prefaceTime) {
		return nil
	}
	e.idle[to] = idle[1:]
	e.taken++
	return idle[0].Conn
}

// close closes the idle connections to some data planes.
func (e *earlyConnections) close(gates ...Gate) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for to, idle := range e.idle {
		if slices.Contains(gates, to.gate) {
			for _, conn := range idle {
				_ = conn.Close() // nothing was sent
			}
			delete(e.idle, to)
		}
	}
}

// EarlyRequests returns how many requests went over connections that were older than the
// configuration.
func (w *World) EarlyRequests() int {
	w.early.mu.Lock()
	defer w.early.mu.Unlock()
	return w.early.taken
}
