package behaviour

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/test/e2e/upstream"
)

// Gate is where a data plane listens, the file of its access log and the URL of its metrics.
type Gate struct {
	HTTP, HTTPS, Log, Metrics string
	// Envoy is set if the data plane is one.
	Envoy bool
}

// answerTimeout bounds one request.
const answerTimeout = 20 * time.Second

// target is the parsed URL of a step.
type target struct {
	method string
	tls    bool
	host   string
	path   string // as written, query included
}

func (s Step) target() (target, error) {
	method, raw := http.MethodGet, s.WebSocket+s.GRPC
	if s.Send != "" {
		var ok bool
		if method, raw, ok = strings.Cut(s.Send, " "); !ok {
			return target{}, fmt.Errorf("send %q is not `METHOD URL`", s.Send)
		}
	}
	scheme, rest, ok := strings.Cut(raw, "://")
	if !ok || scheme != "http" && scheme != "https" {
		return target{}, fmt.Errorf("%q is no http or https URL", raw)
	}
	host, path := rest, "/"
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		host, path = rest[:i], rest[i:]
	}
	return target{method: method, tls: scheme == "https", host: host, path: path}, nil
}

// answer is the outcome of one request.
type answer struct {
	status  int
	header  http.Header
	body    string
	echo    upstream.Echo // when a backend answered
	grpc    string
	cert    string
	elapsed time.Duration
	err     error // no answer at all

	sent       target
	sentHeader http.Header
}

// send sends the step's request once; n numbers repeated requests.
func (w *World) send(ctx context.Context, gate Gate, s Step, n int) answer {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	began := time.Now()
	send := w.sendTimed
	if s.Browser != "" {
		send = w.browse
	}
	a := send(ctx, gate, s, n)
	a.elapsed = time.Since(began)
	if a.err == nil && a.header.Get("X-Backend") != "" {
		_ = json.Unmarshal([]byte(a.body), &a.echo) // a plugin may have replaced it
		a.echo.From = a.header.Get("X-Backend")
	}
	return a
}

func (w *World) sendTimed(ctx context.Context, gate Gate, s Step, n int) (a answer) {
	t, err := s.target()
	if err != nil {
		return answer{err: err}
	}
	if s.BodyBytes > 0 {
		s.Body = strings.Repeat("x", s.BodyBytes)
	}
	header := http.Header{}
	for name, values := range s.Headers {
		for _, v := range values {
			if v, err = w.withTokens(v); err != nil {
				return answer{err: err}
			}
			header.Add(name, v)
		}
	}
	if t.host, err = w.Expand(t.host); err != nil {
		return answer{err: err}
	}
	if t.path, err = w.withTokens(t.path); err != nil {
		return answer{err: err}
	}
	if where, name, ok := strings.Cut(s.Spread, ":"); ok {
		value := fmt.Sprintf("spread-%d", n)
		if where == "query" {
			sep := "?"
			if strings.Contains(t.path, "?") {
				sep = "&"
			}
			t.path += sep + name + "=" + value
		} else {
			header.Set(name, value)
		}
	}
	defer func() { a.sent, a.sentHeader = t, header }()
	conn, err := w.connect(ctx, endpointOf(gate, s, t), s)
	if err != nil {
		return answer{err: err}
	}
	defer func() { _ = conn.Close() }() // HTTP/2 clients close it too
	switch {
	case s.GRPC != "":
		return checkHealth(ctx, conn, t, header)
	case s.HTTP2:
		return sendHTTP2(ctx, conn, t, header, s)
	}
	return sendHTTP1(ctx, conn, t, header, s)
}

// sendHTTP1 writes the request itself, so that the path is sent as written.
func sendHTTP1(ctx context.Context, conn net.Conn, t target, header http.Header, s Step) answer {
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline)
	}
	cert := ""
	if secure, ok := conn.(*tls.Conn); ok {
		cert = secure.ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	var b strings.Builder
	version := "1.1"
	if s.HTTP10 {
		version = "1.0"
	}
	fmt.Fprintf(&b, "%s %s HTTP/%s\r\n", t.method, t.path, version)
	if t.host != "" {
		fmt.Fprintf(&b, "Host: %s\r\n", t.host)
	}
	if s.WebSocket != "" {
		b.WriteString("Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n")
	}
	if s.Body != "" && header.Get("Transfer-Encoding") == "" {
		fmt.Fprintf(&b, "Content-Length: %d\r\n", len(s.Body))
	}
	for name, values := range header {
		for _, v := range values {
			fmt.Fprintf(&b, "%s: %s\r\n", name, v)
		}
	}
	b.WriteString("\r\n" + s.Body)
	if _, err := io.WriteString(conn, b.String()); err != nil {
		return answer{err: err}
	}
	reader := bufio.NewReader(conn)
	resp, err := http.ReadResponse(reader, &http.Request{Method: t.method})
	if err != nil {
		return answer{err: err}
	}
	defer resp.Body.Close()
	a := answer{status: resp.StatusCode, header: resp.Header, cert: cert}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		a.err = exchange(conn, reader)
		return a
	}
	body, err := io.ReadAll(resp.Body)
	a.body, a.err = string(body), err
	return a
}

// exchange sends bytes through an upgraded connection and expects them back.
func exchange(conn net.Conn, reader *bufio.Reader) error {
	const message = "there and back again"
	if _, err := io.WriteString(conn, message); err != nil {
		return err
	}
	back := make([]byte, len(message))
	if _, err := io.ReadFull(reader, back); err != nil {
		return fmt.Errorf("upgraded connection: %w", err)
	}
	if string(back) != message {
		return fmt.Errorf("upgraded connection: got back %q", back)
	}
	return nil
}

func sendHTTP2(ctx context.Context, conn net.Conn, t target, header http.Header, s Step) answer {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	dial := func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	transport := &http.Transport{Protocols: protocols, DialContext: dial, DialTLSContext: dial}
	defer transport.CloseIdleConnections()
	u, err := url.Parse("http://" + t.host + t.path)
	if err != nil {
		return answer{err: err}
	}
	if t.tls {
		u.Scheme = "https"
	}
	req, err := http.NewRequestWithContext(ctx, t.method, u.String(), strings.NewReader(s.Body))
	if err != nil {
		return answer{err: err}
	}
	req.Header = header
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return answer{err: err}
	}
	defer resp.Body.Close()
	if resp.ProtoMajor != 2 {
		return answer{err: fmt.Errorf("answered by %s", resp.Proto)}
	}
	got, err := io.ReadAll(resp.Body)
	return answer{status: resp.StatusCode, header: resp.Header, body: string(got), err: err}
}

func checkHealth(ctx context.Context, open net.Conn, t target, header http.Header) answer {
	// The connection has TLS already if the step asks for it.
	conn, err := grpc.NewClient("passthrough:///"+t.host, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(t.host),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return open, nil }))
	if err != nil {
		return answer{err: err}
	}
	defer conn.Close()
	resp, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	if errors.Is(err, context.DeadlineExceeded) {
		return answer{err: err}
	}
	if err != nil {
		return answer{grpc: status.Code(err).String(), header: header}
	}
	return answer{grpc: resp.Status.String(), header: header}
}
