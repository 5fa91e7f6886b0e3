package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/control"
	e2eenvoy "github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/pki"
)

// certificates measures an Envoy in groups with many certificates and 10,000 API keys.
func (r *runner) certificates(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	few, many := r.size(1000, 10), r.size(10_000, 100)
	now, err := r.withCertificates(ctx, few)
	if err != nil {
		return err
	}
	large, err := r.withCertificates(ctx, many)
	if err != nil || r.smoke {
		return err
	}
	r.report.gate("certificates", "RSS in MB", now.memory, 200)
	r.report.gate("certificates", "RSS in MB with 10,000 certificates", large.memory, 1000)
	r.report.gate("certificates", "KB for one more certificate", now.sent, 350)
	return nil
}

// certificateCosts are the medians of one column.
type certificateCosts struct{ memory, sent float64 }

func certificateHost(i int) string { return fmt.Sprintf("c%d.example.com", i) }

// sslsOf returns a file with the ssls from one number up to another, which is excluded.
func sslsOf(authority *pki.Authority, from, to int) (string, error) {
	file := &strings.Builder{}
	file.WriteString("ssls:\n")
	for i := from; i < to; i++ {
		leaf, err := authority.Fresh(certificateHost(i))
		if err != nil {
			return "", err
		}
		fmt.Fprintf(file, "- {id: c%d, snis: [%s], cert: %q, key: %q}\n", i, certificateHost(i), leaf.CertPEM, leaf.KeyPEM)
	}
	return file.String(), nil
}

func consumersOf(from, to int) string {
	file := &strings.Builder{}
	file.WriteString("consumers:\n")
	for i := from; i < to; i++ {
		fmt.Fprintf(file, "- {username: u%d, plugins: {key-auth: {key: key-%[1]d}}}\n", i)
	}
	return file.String()
}

func (r *runner) withCertificates(ctx context.Context, n int) (costs certificateCosts, err error) {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return costs, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	authority, err := pki.New("bench")
	if err != nil {
		return costs, err
	}
	dev, err := control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(dir, "dev")})
	if err != nil {
		return costs, err
	}
	defer dev.Close()
	keys := r.size(10_000, 100)
	ssls, err := sslsOf(authority, 0, n)
	if err != nil {
		return costs, err
	}
	const route = `routes: [{id: k, uri: /k, plugins: {key-auth: {}, mocking: {response_example: ok}}}]` + "\n"
	if _, err := dev.CLI(ctx, route+ssls+consumersOf(0, keys), "apply", "-f", "-"); err != nil {
		return costs, err
	}
	e, err := startMeasuredEnvoy(ctx, r.envoy, dir, dev)
	if err != nil {
		return costs, err
	}
	defer e.Stop()
	start, err := e.settle(ctx, authority, n-1)
	if err != nil {
		return costs, err
	}
	memory, err := rssOf(e.Pid())
	if err != nil {
		return costs, err
	}
	status, err := e.request(ctx, authority, n-1)
	if err != nil {
		return costs, err
	}
	var sent, certificateCPU, consumerCPU []float64
	for i := range r.samples {
		if i > 0 { // Envoy's timers would count while the certificate is paced: a second for each 100 KB
			sleep.For(ctx, time.Duration(sent[i-1]*10)*time.Millisecond)
		}
		one, err := sslsOf(authority, n+i, n+i+1)
		if err != nil {
			return costs, err
		}
		bytes, cpu, err := e.change(ctx, one, authority, n+i)
		if err != nil {
			return costs, err
		}
		sent, certificateCPU = append(sent, bytes/1000), append(certificateCPU, cpu*1000)
		if _, cpu, err = e.change(ctx, consumersOf(keys+i, keys+i+1), authority, n+i); err != nil {
			return costs, err
		}
		consumerCPU = append(consumerCPU, cpu*1000)
	}
	drained, err := e.Sum(ctx, `^listener_manager\.total_(filter_chains|listeners)_draining$`)
	if err != nil {
		return costs, err
	}
	column := number(float64(n)) + " certificates"
	r.report.set("certificates", "Memory (RSS)", column, "MB", []float64{memory / 1e6})
	r.report.set("certificates", "CPU at startup", column, "s", []float64{start})
	r.report.set("certificates", "One more certificate: sent", column, "KB", sent)
	r.report.set("certificates", "One more certificate: CPU", column, "ms", certificateCPU)
	r.report.set("certificates", "One more consumer: CPU", column, "ms", consumerCPU)
	r.report.set("certificates", "Status of a request with a key", column, "", []float64{float64(status)})
	r.report.set("certificates", "Filter chains and listeners drained", column, "", []float64{float64(drained)})
	return certificateCosts{memory / 1e6, median(sent)}, nil
}

// measuredEnvoy is an Envoy with the bootstrap of the binary under test.
type measuredEnvoy struct {
	*e2eenvoy.Process
	dev   *control.Dev
	https string
}

func startMeasuredEnvoy(ctx context.Context, binary, dir string, dev *control.Dev) (*measuredEnvoy, error) {
	var ports [3]int
	for i := range ports {
		var err error
		if ports[i], err = freePort(); err != nil {
			return nil, err
		}
	}
	text, err := dev.CLI(ctx, "", "bootstrap", "envoy", "--node-id", "envoy", "--servers", dev.XDSAddr(),
		"--http-addr", loopback(ports[0]), "--https-addr", loopback(ports[1]), "--admin-port", strconv.Itoa(ports[2]),
		"--stats-flush-interval", "299s") // flushes would blur the CPU time of a change
	if err != nil {
		return nil, err
	}
	p, err := e2eenvoy.Start(ctx, e2eenvoy.Config{Binary: e2eenvoy.Binary{Path: binary}, Bootstrap: []byte(text), Admin: loopback(ports[2]), Dir: dir, DrainSeconds: 3600})
	return &measuredEnvoy{p, dev, loopback(ports[1])}, err
}

// settle waits until Envoy has the revision, serves a certificate and is idle. It returns Envoy's CPU time in seconds.
func (e *measuredEnvoy) settle(ctx context.Context, authority *pki.Authority, certificate int) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	dialer := &tls.Dialer{Config: &tls.Config{ServerName: certificateHost(certificate), RootCAs: authority.Pool(), MinVersion: tls.VersionTLS12}}
	for before := -1.0; ctx.Err() == nil; time.Sleep(time.Second) {
		if _, err := e.dev.CLI(ctx, "", "wait"); err != nil { // first, because Envoy is idle while a certificate is paced
			continue
		}
		now, err := cpuOf(e.Pid())
		if err != nil {
			return 0, err
		}
		if now-before < 0.02 { // its timers alone take up to half of that
			if conn, err := dialer.DialContext(ctx, "tcp", e.https); err == nil {
				return now, conn.Close()
			}
		}
		before = now
	}
	return 0, fmt.Errorf("%s is not served: %s", certificateHost(certificate), e.LogTail(1000))
}

// request returns the status of a request with an API key.
func (e *measuredEnvoy) request(ctx context.Context, authority *pki.Authority, certificate int) (int, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+e.https+"/k", nil)
	if err != nil {
		return 0, err
	}
	req.Host = certificateHost(certificate)
	req.Header.Set("Apikey", "key-0")
	config := &tls.Config{ServerName: certificateHost(certificate), RootCAs: authority.Pool(), MinVersion: tls.VersionTLS12}
	resp, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

// change applies a file, and returns the bytes that Envoy receives and its CPU time in seconds.
func (e *measuredEnvoy) change(ctx context.Context, file string, authority *pki.Authority, certificate int) (bytes, cpu float64, err error) {
	const received = `^cluster\.muster_xds\.upstream_cx_rx_bytes_total$`
	bytesBefore, err := e.Sum(ctx, received)
	if err != nil {
		return 0, 0, err
	}
	before, err := cpuOf(e.Pid())
	if err != nil {
		return 0, 0, err
	}
	if _, err := e.dev.CLI(ctx, file, "apply", "-f", "-"); err != nil {
		return 0, 0, err
	}
	after, err := e.settle(ctx, authority, certificate)
	if err != nil {
		return 0, 0, err
	}
	bytesAfter, err := e.Sum(ctx, received)
	return float64(bytesAfter - bytesBefore), after - before, err
}
