package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// testbed is the gateway, nginx and perhaps Envoy, in this order, with the same certificate, routes and access log.
// /s0/ leads to the node of startNode. /s1/, /s2/ with gzip, /s3/ with WebSockets and a TCP stream lead to an application.
type testbed struct {
	proxies []*testbedProxy
	trust   *tls.Config
	closers []func()

	dir       string
	node, app *net.TCPAddr
	cert      *musterv1.Change
}

type testbedProxy struct {
	*proxy
	plainPort, tlsPort, streamPort int
}

// onTestbed calls measure with new processes. envoy may be empty.
func (r *runner) onTestbed(ctx context.Context, envoy string, app http.Handler, measure func(*testbed) error) error {
	return r.onTestbedWith(ctx, envoy, func(_ context.Context, b *testbed) (*net.TCPAddr, error) {
		server := httptest.NewServer(app)
		b.closers = append(b.closers, server.Close)
		return server.Listener.Addr().(*net.TCPAddr), nil
	}, measure)
}

// onTestbedWith is onTestbed for the application that startApp starts.
func (r *runner) onTestbedWith(ctx context.Context, envoy string, startApp func(context.Context, *testbed) (*net.TCPAddr, error), measure func(*testbed) error) error {
	if r.nginx == "" {
		return errors.New("name an nginx binary with -nginx")
	}
	b := &testbed{}
	defer func() {
		for _, c := range slices.Backward(b.closers) {
			c()
		}
	}()
	err := b.prepare()
	if err == nil {
		b.app, err = startApp(ctx, b)
	}
	if err != nil {
		return err
	}
	err = errors.Join(b.start(ctx, "Embedded gateway", os.Args[0], (*proxyRun).embedded), b.start(ctx, "nginx", r.nginx, (*proxyRun).nginx))
	if envoy != "" {
		err = errors.Join(err, b.start(ctx, "Envoy with muster", envoy, (*proxyRun).envoy))
	}
	if err != nil {
		return err
	}
	return measure(b)
}

// prepare starts the node and makes the certificate.
func (b *testbed) prepare() (err error) {
	if b.dir, err = os.MkdirTemp("", "muster-bench-"); err != nil {
		return err
	}
	b.closers = append(b.closers, func() { _ = os.RemoveAll(b.dir) })
	node, err := startNode()
	if err != nil {
		return err
	}
	b.closers, b.node = append(b.closers, func() { _ = node.Close() }), node.Addr().(*net.TCPAddr)
	certs, err := newCertificates()
	if err != nil {
		return err
	}
	if b.cert, err = certs.change(0); err != nil {
		return err
	}
	ssl := b.cert.GetPut().GetSsl()
	b.trust = &tls.Config{
		RootCAs: x509.NewCertPool(), ServerName: ssl.GetSnis()[0], MinVersion: tls.VersionTLS13,
		CurvePreferences: []tls.CurveID{tls.X25519}, // nginx has no post-quantum exchange
		VerifyConnection: func(s tls.ConnectionState) error {
			if s.DidResume || s.HelloRetryRequest || s.CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
				return fmt.Errorf("want one full handshake for AES-128-GCM, got %s, resumed %t, retried %t", tls.CipherSuiteName(s.CipherSuite), s.DidResume, s.HelloRetryRequest)
			}
			return nil
		},
	}
	b.trust.RootCAs.AppendCertsFromPEM([]byte(ssl.GetCert()))
	return os.WriteFile(filepath.Join(b.dir, "pair.pem"), []byte(ssl.GetCert()+ssl.GetKey()), 0o600)
}

// start adds a proxy. Each has a group of its own, because the group has the port of the stream.
func (b *testbed) start(ctx context.Context, name, binary string, command func(*proxyRun, int) ([]string, error)) error {
	tlsPort, err1 := freePort()
	streamPort, err2 := freePort()
	g, err3 := newGroup()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	if err := g.commit(b.objects(streamPort)...); err != nil {
		return err
	}
	_, server, servers, err := serveGroup(g, nil)
	if err != nil {
		return err
	}
	b.closers = append(b.closers, server.Stop)
	run := &proxyRun{
		dir: b.dir, node: b.node.String(), servers: servers, logs: true, tlsPort: tlsPort,
		nginxMain:   fmt.Sprintf(nginxStream, loopback(streamPort), b.app),
		nginxHTTP:   fmt.Sprintf("upstream app { server %s; keepalive 64; keepalive_requests 1000000000; }", b.app),
		nginxServer: fmt.Sprintf(nginxRoutes, loopback(tlsPort), b.dir, gzipLevel),
	}
	p := &testbedProxy{tlsPort: tlsPort, streamPort: streamPort}
	p.proxy, err = startProxy(ctx, filepath.Join(b.dir, name+".out"), binary, func(port int) ([]string, error) {
		p.plainPort = port
		return command(run, port)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	p.name = name
	b.proxies, b.closers = append(b.proxies, p), append(b.closers, p.stop)
	return nil
}

// gzipLevel is the default of nginx and of the plugin.
const gzipLevel = 1

// Like the others, nginx streams bodies. Its default buffers of 4 to 16 KB would make that needlessly expensive.
const (
	nginxStream = `load_module /usr/lib/nginx/modules/ngx_stream_module.so;
stream { server { listen %s; proxy_pass %s; proxy_buffer_size 64k; } }`
	nginxRoutes = `listen %s ssl http2; ssl_protocols TLSv1.3; ssl_certificate %[2]s/pair.pem; ssl_certificate_key %[2]s/pair.pem;
    location /s1/ {
      proxy_pass http://app; proxy_buffering off; proxy_buffer_size 64k; proxy_buffers 4 64k;
      proxy_request_buffering off; client_body_buffer_size 64k; client_max_body_size 0;
    }
    location /s2/ { proxy_pass http://app; proxy_buffer_size 32k; proxy_buffers 4 32k; gzip on; gzip_types application/json; gzip_comp_level %d; }
    location /s3/ { proxy_pass http://app; proxy_set_header Connection upgrade; proxy_set_header Upgrade $http_upgrade; proxy_read_timeout 1h; }`
)

func (b *testbed) objects(streamPort int) []*musterv1.Change {
	app := int32(b.app.Port)
	compressed, upgraded := serviceChanges(2, app, false), serviceChanges(3, app, false)
	compressed[1].GetPut().GetRoute().Plugins = map[string]*structpb.Struct{"gzip": config(map[string]any{"comp_level": gzipLevel})}
	upgraded[1].GetPut().GetRoute().EnableWebsocket = new(true)
	return slices.Concat(serviceChanges(0, int32(b.node.Port), false), serviceChanges(1, app, false), compressed, upgraded, []*musterv1.Change{
		b.cert,
		put(&musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{AccessLog: &musterv1.AccessLog{Enabled: new(true)}}}}),
		put(&musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: &musterv1.StreamRoute{
			Id: "tcp", Name: "tcp", ServerPort: int32(streamPort), Upstream: upgraded[0].GetPut().GetService().GetUpstream(),
		}}}),
	})
}

// workload is what clients do at a proxy for one sample.
type workload struct {
	clients, times int
	do             func(p *testbedProxy, client int) error
}

// cpuSamples returns, by proxy, the seconds of CPU for one call of do. The proxies take turns, so that all see the
// same machine. A first round connects and warms up.
func (b *testbed) cpuSamples(samples int, w workload) ([][]float64, error) {
	cpu := make([][]float64, len(b.proxies))
	for round := range samples + 1 {
		for i, p := range b.proxies {
			before, early := cpuOf(p.cmd.Process.Pid)
			failed := w.run(p)
			after, late := cpuOf(p.cmd.Process.Pid)
			if err := errors.Join(early, failed, late); err != nil {
				return nil, fmt.Errorf("%s: %w", p.name, err)
			}
			if round > 0 {
				cpu[i] = append(cpu[i], (after-before)/float64(w.clients*w.times))
			}
		}
	}
	return cpu, nil
}

func (w workload) run(p *testbedProxy) error {
	var all errgroup.Group
	for client := range w.clients {
		all.Go(func() error {
			for range w.times {
				if err := w.do(p, client); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return all.Wait()
}
