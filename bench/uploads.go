package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// uploadRows measures four uploads at a time from h2load to an nginx node. The client matters: Go's, which the other
// rows use, makes the gateway look better beside Envoy.
func (r *runner) uploadRows(ctx context.Context, app *trafficApp) error {
	h2load, err := exec.LookPath("h2load")
	if err != nil {
		return fmt.Errorf("uploads need h2load, from the package nghttp2-client: %w", err)
	}
	return r.onTestbedWith(ctx, r.envoy, r.startUploadNode, func(b *testbed) error {
		file := filepath.Join(b.dir, "upload")
		if err := os.WriteFile(file, app.file, 0o600); err != nil {
			return err
		}
		n := r.size(20, 4)
		for _, kind := range []requestKind{{name: "HTTP/1.1"}, {name: "HTTP/1.1 with TLS", tls: true}, {name: "HTTP/2 with TLS", tls: true, http2: true}} {
			cpu, err := b.cpuSamples(r.samples, workload{1, 1, func(p *testbedProxy, _ int) error {
				args := []string{"-n", strconv.Itoa(n), "-c", "4", "-d", file, "-H", ":authority: " + gatewayHost, "--tls13-ciphers", "TLS_AES_128_GCM_SHA256"}
				if !kind.http2 {
					args = append(args, "--h1")
				}
				if kind.tls {
					args = append(args, "--connect-to", loopback(p.tlsPort), "https://"+b.trust.ServerName+"/s1/file")
				} else {
					args = append(args, "http://"+loopback(p.plainPort)+"/s1/file")
				}
				out, err := exec.CommandContext(ctx, h2load, args...).CombinedOutput()
				if err != nil || !bytes.Contains(out, fmt.Appendf(nil, "status codes: %d 2xx", n)) {
					return errors.Join(fmt.Errorf("h2load said:\n%s", out), err)
				}
				return nil
			}})
			if err != nil {
				return fmt.Errorf("uploads over %s: %w", kind.name, err)
			}
			r.trafficRow(b, "CPU for an upload of 10 MB from h2load to nginx, "+kind.name, "ms", cpu, 1e3/float64(n), 2)
		}
		return nil
	})
}

// startUploadNode starts an nginx that responds only when it has a whole body. It takes the response from the testbed's
// other node, because with `return` it would respond at once, and a proxy could drop the rest.
func (r *runner) startUploadNode(ctx context.Context, b *testbed) (*net.TCPAddr, error) {
	dir := filepath.Join(b.dir, "node")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	run := &proxyRun{dir: dir, node: b.node.String(), nginxServer: `client_max_body_size 0; client_body_buffer_size 11m;
    proxy_pass_request_body off; proxy_set_header Content-Length "";`}
	addr := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	node, err := startProxy(ctx, filepath.Join(dir, "out"), r.nginx, func(port int) ([]string, error) {
		addr.Port = port
		return run.nginx(port)
	})
	if err != nil {
		return nil, fmt.Errorf("nginx as a node: %w", err)
	}
	b.closers = append(b.closers, node.stop)
	return addr, nil
}
