package main

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/net/websocket"

	"github.com/musterhq/muster/internal/sleep"
)

// traffic compares the gateway with nginx and Envoy on compression, large bodies, handshakes, streams and WebSockets.
func (r *runner) traffic(ctx context.Context) error {
	if r.envoy == "" {
		return errors.New("name an Envoy binary with -envoy")
	}
	app := newTrafficApp()
	if err := r.onTestbed(ctx, r.envoy, app, func(b *testbed) error {
		return errors.Join(r.gzipRows(ctx, b, app), r.transferRows(ctx, b, app),
			r.handshakeRow(ctx, b, "CPU for a full TLS handshake", false), r.handshakeRow(ctx, b, "CPU for that handshake and one request", true))
	}); err != nil {
		return err
	}
	return errors.Join(r.uploadRows(ctx, app), r.webSocketRow(ctx, app))
}

// trafficRow records the samples of the gateway, nginx and Envoy. A ratio is the median of the rounds' ratios,
// because the machine's speed changes more between rounds than within one. An nginxTarget of 0 is none.
func (r *runner) trafficRow(b *testbed, what, unit string, samples [][]float64, factor, nginxTarget float64) {
	for i, p := range b.proxies {
		r.report.set("traffic", what, p.name, unit, scale(samples[i], factor))
	}
	for i, other := range []struct {
		name   string
		target float64
	}{{"nginx", nginxTarget}, {"Envoy", 1.1}} {
		var ratios []float64
		for round, own := range samples[0] {
			ratios = append(ratios, own/samples[1+i][round])
		}
		r.report.text("traffic", what, "Gateway / "+other.name, fmt.Sprintf("%.2f", median(ratios)))
		if other.target > 0 {
			r.report.gate("traffic", "gateway / "+other.name+" for "+what, median(ratios), other.target)
		}
	}
}

// trafficApp is the node of all rows.
type trafficApp struct{ page, file []byte }

func newTrafficApp() *trafficApp {
	a := &trafficApp{file: make([]byte, 10<<20)}
	source := rand.NewChaCha8([32]byte{})
	_, _ = source.Read(a.file) // cannot fail
	words := strings.Fields("red green blue small large wooden steel chair table lamp shelf with without for the kitchen garden office new used")
	for random := rand.New(source); len(a.page) < 20<<10; {
		word := func() string { return words[random.IntN(len(words))] }
		a.page = fmt.Appendf(a.page, `{"id":%d,"sku":"%08x","title":"%s %s %s %s","price":%.2f,"in_stock":%t,"tags":[%q,%q]},`,
			random.IntN(1e6), random.Uint32(), word(), word(), word(), word(), 500*random.Float64(), random.IntN(2) == 0, word(), word())
	}
	a.page = a.page[:20<<10]
	return a
}

// ServeHTTP goes by the end of the path, because muster removes a service's prefix.
func (a *trafficApp) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	respond := func(kind string, body []byte) {
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body) // the client checks
	}
	switch r.Method + " " + path.Base(r.URL.Path) {
	case "GET page":
		respond("application/json", a.page)
	case "GET file":
		respond("application/octet-stream", a.file)
	case "POST file":
		if err := sameContent(r.Body, a.file); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	case "GET echo":
		websocket.Handler(func(c *websocket.Conn) { _, _ = io.CopyBuffer(c, c, make([]byte, 64)) }).ServeHTTP(w, r)
	default:
		http.NotFound(w, r)
	}
}

// sameContent reads r to its end.
func sameContent(r io.Reader, want []byte) error {
	buf := make([]byte, min(len(want), 128<<10))
	for rest := want; ; {
		n, err := r.Read(buf)
		if !bytes.HasPrefix(rest, buf[:n]) {
			return fmt.Errorf("the body differs after %d bytes", len(want)-len(rest))
		}
		switch rest = rest[n:]; {
		case errors.Is(err, io.EOF) && len(rest) == 0:
			return nil
		case err != nil:
			return fmt.Errorf("%d bytes before the end of the body: %w", len(rest), err)
		}
	}
}

// gzipRows also records the compressed size, because libraries differ in what a level means.
func (r *runner) gzipRows(ctx context.Context, b *testbed, app *trafficApp) error {
	kind := requestKind{name: "CPU for a gzipped response of 20 KB, HTTP/2 with TLS", tls: true, http2: true, gzip: true, path: "/s2/page"}
	kind.check = func(body io.Reader) error {
		plain, err := gzip.NewReader(body)
		if err != nil {
			return err
		}
		return sameContent(plain, app.page)
	}
	cpu, err := b.requestSamples(ctx, r.samples, kind, proxyClients, r.size(50, 5))
	if err != nil {
		return err
	}
	r.trafficRow(b, kind.name, "µs", cpu, 1e6, 2)
	var sizes [][]float64
	kind.check = func(body io.Reader) error {
		n, err := io.Copy(io.Discard, body)
		sizes = append(sizes, []float64{float64(n)})
		return err
	}
	if _, err := b.requestSamples(ctx, 0, kind, 1, 1); err != nil {
		return err
	}
	r.trafficRow(b, "Size of that response", "KB", sizes, 1.0/1024, 1.1)
	return nil
}

func (r *runner) transferRows(ctx context.Context, b *testbed, app *trafficApp) error {
	for _, kind := range []requestKind{
		{name: "CPU for a download of 10 MB, HTTP/1.1"},
		{name: "CPU for an upload of 10 MB, HTTP/1.1", body: app.file},
		{name: "CPU for a download of 10 MB, HTTP/2 with TLS", tls: true, http2: true},
		{name: "CPU for an upload of 10 MB, HTTP/2 with TLS", tls: true, http2: true, body: app.file},
		{name: "CPU for 10 MB through a TCP stream", stream: true},
	} {
		kind.path, kind.check = "/s1/file", hasLength(0) // the node checks an upload
		if kind.body == nil {
			kind.check = func(body io.Reader) error { return sameContent(body, app.file) }
		}
		cpu, err := b.requestSamples(ctx, r.samples, kind, 4, r.size(5, 1))
		if err != nil {
			return err
		}
		r.trafficRow(b, kind.name, "ms", cpu, 1e3, 2)
	}
	return nil
}

// handshakeRow measures new connections, which carry a request if withRequest is set.
func (r *runner) handshakeRow(ctx context.Context, b *testbed, what string, withRequest bool) error {
	cpu, err := b.cpuSamples(r.samples, workload{proxyClients, r.size(25, 5), func(p *testbedProxy, _ int) error {
		dialer := tls.Dialer{Config: b.trust.Clone()}
		dialer.Config.ClientSessionCache = tls.NewLRUClientSessionCache(1) // asks for tickets, as browsers do
		conn, err := dialer.DialContext(ctx, "tcp", loopback(p.tlsPort))
		if err != nil {
			return err
		}
		defer conn.Close()
		if withRequest {
			err = (&proxyClient{conn, bufio.NewReader(conn)}).get("/s0/x")
		}
		if err := errors.Join(err, conn.(*tls.Conn).CloseWrite()); err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, conn) // until the proxy has done its part
		return err
	}})
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	r.trafficRow(b, what, "µs", cpu, 1e6, 2)
	return nil
}

// webSocketRow takes one sample with new processes, because used ones have memory to spare.
func (r *runner) webSocketRow(ctx context.Context, app *trafficApp) error {
	// Go has raised its own limit on open files, but passes that on only after such a call.
	var files syscall.Rlimit
	if err := errors.Join(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files), syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files)); err != nil {
		return err
	}
	n := r.size(5000, 200)
	return r.onTestbed(ctx, r.envoy, app, func(b *testbed) error {
		var added [][]float64
		for _, p := range b.proxies {
			bytes, err := p.webSocketMemory(ctx, n)
			if err != nil {
				return fmt.Errorf("WebSockets, %s: %w", p.name, err)
			}
			added = append(added, []float64{bytes})
		}
		r.trafficRow(b, fmt.Sprintf("Memory for %d idle WebSockets", n), "MB", added, 1.0/(1<<20), 0)
		return nil
	})
}

// webSocketMemory returns by how many bytes n WebSockets grow the proxy. Each echoes a message before the measurement,
// and another after it.
func (p *testbedProxy) webSocketMemory(ctx context.Context, n int) (float64, error) {
	before, err := rssOf(p.cmd.Process.Pid)
	if err != nil {
		return 0, err
	}
	config, err := websocket.NewConfig("ws://"+gatewayHost+"/s3/echo", "http://"+gatewayHost)
	if err != nil {
		return 0, err
	}
	sockets := make([]*websocket.Conn, n)
	for i := range sockets {
		conn, err := net.Dial("tcp", loopback(p.plainPort))
		if err != nil {
			return 0, err
		}
		defer conn.Close()
		if sockets[i], err = websocket.NewClient(config, conn); err != nil {
			return 0, err
		}
		if err := echo(sockets[i]); err != nil {
			return 0, err
		}
	}
	sleep.For(ctx, time.Second)
	after, err := rssOf(p.cmd.Process.Pid)
	for i := 0; i < n && err == nil; i++ {
		err = echo(sockets[i])
	}
	return after - before, err
}

func echo(socket *websocket.Conn) error {
	const message = "hello"
	if _, err := io.WriteString(socket, message); err != nil {
		return err
	}
	return sameContent(io.LimitReader(socket, int64(len(message))), []byte(message))
}
