package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// requestKind is a row of the table requests.
type requestKind struct {
	name       string
	tls, http2 bool
	body       int // bytes of a POST; 0 for a GET
}

// requestArm is a proxy that also listens with TLS.
type requestArm struct {
	*proxy
	plainPort, tlsPort int
}

// requests compares the CPU per request of the embedded gateway and nginx, by protocol and method.
func (r *runner) requests(ctx context.Context) error {
	if r.nginx == "" {
		return errors.New("name an nginx binary with -nginx")
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	node, err := startNode()
	if err != nil {
		return err
	}
	defer node.Close()
	g, ssl, err := groupWithTLS(node.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return err
	}
	_, server, servers, err := serveGroup(g, nil)
	if err != nil {
		return err
	}
	defer server.Stop()
	run := proxyRun{dir: dir, node: node.Addr().String(), servers: servers, logs: true}
	pair, err := run.file("pair.pem", ssl.GetCert()+ssl.GetKey())
	if err != nil {
		return err
	}
	gateway, err := startRequestArm(ctx, dir, "Embedded gateway", os.Args[0], func(port, tlsPort int) ([]string, error) {
		args, err := run.embedded(port)
		return append(args, "-tls-addr", loopback(tlsPort)), err
	})
	if err != nil {
		return err
	}
	defer gateway.stop()
	nginx, err := startRequestArm(ctx, dir, "nginx", r.nginx, func(port, tlsPort int) ([]string, error) {
		run.nginxTLS = fmt.Sprintf("listen %s ssl http2; ssl_protocols TLSv1.3; ssl_certificate %[2]s; ssl_certificate_key %[2]s;", loopback(tlsPort), pair)
		return run.nginx(port)
	})
	if err != nil {
		return err
	}
	defer nginx.stop()

	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: ssl.GetSnis()[0], MinVersion: tls.VersionTLS13}
	trust.RootCAs.AppendCertsFromPEM([]byte(ssl.GetCert()))
	for _, kind := range []requestKind{
		{name: "HTTP/1.1, GET"},
		{name: "HTTP/1.1, POST of 1 KB", body: 1 << 10},
		{name: "HTTP/1.1, POST of 8 KB", body: 8 << 10},
		{name: "HTTP/1.1 with TLS, GET", tls: true},
		{name: "HTTP/1.1 with TLS, POST of 1 KB", tls: true, body: 1 << 10},
		{name: "HTTP/2 with TLS, GET", tls: true, http2: true},
		{name: "HTTP/2 with TLS, POST of 1 KB", tls: true, http2: true, body: 1 << 10},
	} {
		if err := r.requestRow(ctx, kind, trust, gateway, nginx); err != nil {
			return fmt.Errorf("%s: %w", kind.name, err)
		}
	}
	return nil
}

// groupWithTLS returns a group with one service, one certificate and the access log.
func groupWithTLS(nodePort int) (*group, *musterv1.Ssl, error) {
	g, err := newGroup()
	if err != nil {
		return nil, nil, err
	}
	certs, err := newCertificates()
	if err != nil {
		return nil, nil, err
	}
	cert, err := certs.change(0)
	if err != nil {
		return nil, nil, err
	}
	logs := put(&musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{AccessLog: &musterv1.AccessLog{Enabled: new(true)}}}})
	return g, cert.GetPut().GetSsl(), g.commit(append(serviceChanges(0, int32(nodePort), false), cert, logs)...)
}

func startRequestArm(ctx context.Context, dir, name, binary string, command func(port, tlsPort int) ([]string, error)) (*requestArm, error) {
	a := &requestArm{}
	var err error
	if a.tlsPort, err = freePort(); err != nil {
		return nil, err
	}
	a.proxy, err = startProxy(ctx, filepath.Join(dir, name+".out"), binary, func(port int) ([]string, error) {
		a.plainPort = port
		return command(port, a.tlsPort)
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	a.name = name
	return a, nil
}

// requestRow samples both proxies in turn, on connections that carry only this kind of request.
func (r *runner) requestRow(ctx context.Context, kind requestKind, trust *tls.Config, gateway, nginx *requestArm) error {
	var protocols http.Protocols
	protocols.SetHTTP1(!kind.http2)
	protocols.SetHTTP2(kind.http2)
	clients := make([]*http.Transport, proxyClients)
	for i := range clients {
		clients[i] = &http.Transport{Protocols: &protocols, TLSClientConfig: trust.Clone(), DisableCompression: true, WriteBufferSize: 16 << 10}
		defer clients[i].CloseIdleConnections()
	}
	cpu := map[*requestArm][]float64{}
	for s := range r.samples + 1 {
		for _, a := range []*requestArm{gateway, nginx} {
			got, err := a.sampleKind(ctx, kind, clients, r.size(200, 50))
			if err != nil {
				return fmt.Errorf("%s: %w", a.name, err)
			}
			if s >= 1 { // the first connects and warms up
				cpu[a] = append(cpu[a], got*1e6)
			}
		}
	}
	ratio := median(cpu[gateway]) / median(cpu[nginx])
	r.report.ratio("requests", kind.name, "Embedded gateway / nginx", cpu[gateway], cpu[nginx])
	target := 2.0
	if kind.http2 {
		target = 2.4
	}
	r.report.gate("requests", "gateway / nginx for "+kind.name, ratio, target)
	return nil
}

// sampleKind sends n requests from each client, and returns the proxy's CPU time for one, in seconds.
func (a *requestArm) sampleKind(ctx context.Context, kind requestKind, clients []*http.Transport, n int) (float64, error) {
	url, body := "http://"+loopback(a.plainPort), bytes.Repeat([]byte("x"), kind.body)
	if kind.tls {
		url = "https://" + loopback(a.tlsPort)
	}
	before, err := cpuOf(a.cmd.Process.Pid)
	if err != nil {
		return 0, err
	}
	var all errgroup.Group
	for _, c := range clients {
		all.Go(func() error {
			for range n {
				if err := sendRequest(ctx, c, url+"/s0/x", body); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return 0, err
	}
	after, err := cpuOf(a.cmd.Process.Pid)
	return (after - before) / float64(n*len(clients)), err
}

// sendRequest sends a POST, or a GET if body is empty, and checks that the upstream responded.
func sendRequest(ctx context.Context, c *http.Transport, url string, body []byte) error {
	method := http.MethodPost
	if len(body) == 0 {
		method = http.MethodGet
	}
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Host = gatewayHost
	resp, err := c.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n, err := io.Copy(io.Discard, resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || n != 100) {
		err = fmt.Errorf("got status %d with %d bytes, want 200 with 100", resp.StatusCode, n)
	}
	return err
}
