package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
)

// requestKind is a request, and the way in which it is sent.
type requestKind struct {
	name       string
	tls, http2 bool
	stream     bool // through the TCP stream
	path       string
	body       []byte // of a POST; nil for a GET
	gzip       bool
	// check reads the body of a response with the status 200.
	check func(io.Reader) error
}

// requests compares the CPU per request of the embedded gateway and nginx, by protocol and method.
func (r *runner) requests(ctx context.Context) error {
	return r.onTestbed(ctx, "", http.NotFoundHandler(), func(b *testbed) error {
		for _, kind := range []requestKind{
			{name: "HTTP/1.1, GET"},
			{name: "HTTP/1.1, POST of 1 KB", body: make([]byte, 1<<10)},
			{name: "HTTP/1.1, POST of 8 KB", body: make([]byte, 8<<10)},
			{name: "HTTP/1.1 with TLS, GET", tls: true},
			{name: "HTTP/1.1 with TLS, POST of 1 KB", tls: true, body: make([]byte, 1<<10)},
			{name: "HTTP/2 with TLS, GET", tls: true, http2: true},
			{name: "HTTP/2 with TLS, POST of 1 KB", tls: true, http2: true, body: make([]byte, 1<<10)},
		} {
			kind.path, kind.check = "/s0/x", hasLength(100)
			cpu, err := b.requestSamples(ctx, r.samples, kind, proxyClients, r.size(200, 50))
			if err != nil {
				return err
			}
			r.report.ratio("requests", kind.name, "Embedded gateway / nginx", cpu[0], cpu[1])
			target := 2.0
			if kind.http2 {
				target = 2.4
			}
			r.report.gate("requests", "gateway / nginx for "+kind.name, median(cpu[0])/median(cpu[1]), target)
		}
		return nil
	})
}

// requestSamples is cpuSamples for requests, on connections that carry only this kind.
func (b *testbed) requestSamples(ctx context.Context, samples int, kind requestKind, clients, times int) ([][]float64, error) {
	var protocols http.Protocols
	protocols.SetHTTP1(!kind.http2)
	protocols.SetHTTP2(kind.http2)
	transports := make([]*http.Transport, clients)
	for i := range transports {
		transports[i] = &http.Transport{Protocols: &protocols, TLSClientConfig: b.trust.Clone(), DisableCompression: true, WriteBufferSize: 16 << 10}
		defer transports[i].CloseIdleConnections()
	}
	cpu, err := b.cpuSamples(samples, workload{clients, times, func(p *testbedProxy, client int) error { return kind.send(ctx, transports[client], p) }})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", kind.name, err)
	}
	return cpu, nil
}

// send sends the request to a proxy, and checks the response.
func (k requestKind) send(ctx context.Context, c *http.Transport, p *testbedProxy) error {
	method, url := http.MethodGet, "http://"+loopback(p.plainPort)
	if k.body != nil {
		method = http.MethodPost
	}
	if k.tls {
		url = "https://" + loopback(p.tlsPort)
	} else if k.stream {
		url = "http://" + loopback(p.streamPort)
	}
	req, err := http.NewRequestWithContext(ctx, method, url+k.path, bytes.NewReader(k.body))
	if err != nil {
		return err
	}
	req.Host = gatewayHost
	if k.gzip {
		req.Header.Set("Accept-Encoding", "gzip")
	}
	resp, err := c.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if encoding := resp.Header.Get("Content-Encoding"); resp.StatusCode != http.StatusOK || (resp.ProtoMajor == 2) != k.http2 || (encoding == "gzip") != k.gzip {
		return fmt.Errorf("got status %d over %s, with the encoding %q", resp.StatusCode, resp.Proto, encoding)
	}
	return k.check(resp.Body)
}

func hasLength(want int64) func(io.Reader) error {
	return func(body io.Reader) error {
		n, err := io.Copy(io.Discard, body)
		if err == nil && n != want {
			err = fmt.Errorf("got a body of %d bytes, want %d", n, want)
		}
		return err
	}
}
