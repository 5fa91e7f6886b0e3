package pebble

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
)

// ProgramsVariable is the environment variable in which tests get the directory of pebble and pebble-challtestsrv.
const ProgramsVariable = "MUSTER_E2E_PEBBLE"

// Config describes a CA.
type Config struct {
	// Programs is the directory of pebble and pebble-challtestsrv. Dir gets the CA's files.
	Programs, Dir string
	// Lifetime is that of the certificates; 0 means 90 days.
	Lifetime time.Duration
	// BindingKeys has keys in base64url by their ID. With any, accounts need an external account binding.
	BindingKeys map[string]string
	// Nameserver is host:port of the CA's resolver. By default it has its own, in which every name has the address 127.0.0.1.
	Nameserver string
}

// CA is a running Pebble. Its methods are safe for concurrent use.
type CA struct {
	// URL is the directory's, and CAFile verifies it.
	URL, CAFile string
	// Root is the certificate, in PEM, that verifies those that the CA issues.
	Root []byte
	// DNSManagement is the URL of the default name server's HTTP API, which has /set-txt and /clear-txt.
	DNSManagement string

	dir       string
	processes []*exec.Cmd
	servers   []*httptest.Server
	transport *http.Transport

	mu          sync.Mutex
	interceptor Interceptor
	requests    map[Step]int
	planes      []string
	challenges  int
}

// Start returns when the CA responds. The caller must Close it.
func Start(ctx context.Context, cfg Config) (*CA, error) {
	c := &CA{dir: cfg.Dir, CAFile: filepath.Join(cfg.Dir, "ca.pem"), requests: map[Step]int{}, transport: &http.Transport{}}
	if err := c.start(ctx, cfg); err != nil {
		c.Close()
		return nil, fmt.Errorf("start Pebble: %w\n%s", err, c.log())
	}
	return c, nil
}

func (c *CA) start(ctx context.Context, cfg Config) error {
	var api, management, dns, dnsManagement string
	for _, addr := range []*string{&api, &management, &dns, &dnsManagement} {
		port, err := ports.Free()
		if err != nil {
			return err
		}
		*addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	authority, err := pki.New("pebble")
	if err != nil {
		return err
	}
	leaf, err := authority.Leaf("127.0.0.1")
	if err != nil {
		return err
	}
	c.transport.TLSClientConfig = &tls.Config{RootCAs: authority.Pool(), MinVersion: tls.VersionTLS12}
	c.transport.MaxIdleConnsPerHost = 16
	balancerPort := c.startProxies(api, leaf.TLS)

	config, err := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress": api, "managementListenAddress": management, "certificate": "api.pem", "privateKey": "api.key",
		"httpPort": balancerPort, "keyAlgorithm": "ecdsa",
		"externalAccountBindingRequired": len(cfg.BindingKeys) > 0, "externalAccountMACKeys": cfg.BindingKeys,
		"profiles": map[string]any{"default": map[string]any{"validityPeriod": int(cfg.Lifetime.Seconds())}},
	}})
	for name, text := range map[string]string{"ca.pem": authority.CertPEM, "api.pem": leaf.CertPEM, "api.key": leaf.KeyPEM, "pebble.json": string(config)} {
		err = errors.Join(err, os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600))
	}
	if cfg.Nameserver == "" {
		cfg.Nameserver, c.DNSManagement = dns, "http://"+dnsManagement
		err = errors.Join(err, c.run(cfg.Programs, "pebble-challtestsrv",
			"-dnsserver", dns, "-management", dnsManagement, "-http01=", "-https01=", "-tlsalpn01=", "-doh=", "-defaultIPv6="))
	}
	if err := errors.Join(err, c.run(cfg.Programs, "pebble", "-config", "pebble.json", "-dnsserver", cfg.Nameserver)); err != nil {
		return err
	}
	return c.awaitRoot(ctx, management, api, cfg.Nameserver)
}

func (c *CA) run(programs, name string, args ...string) error {
	log, err := os.Create(filepath.Join(c.dir, name+".log"))
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // the process has its own descriptor

	cmd := exec.Command(filepath.Join(programs, name), args...) //nolint:noctx // Close ends it
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.dir, log, log
	cmd.Env = []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0"} // every order has a challenge
	childproc.EndWithParent(cmd, syscall.SIGKILL)
	if err := cmd.Start(); err != nil {
		return err
	}
	c.processes = append(c.processes, cmd)
	return nil
}

// awaitRoot reads Root, and waits until the other addresses accept connections.
func (c *CA) awaitRoot(ctx context.Context, management string, others ...string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	try := func() error {
		for _, addr := range others {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			if err != nil {
				return err
			}
			_ = conn.Close()
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+management+"/roots/0", nil)
		if err != nil {
			return err
		}
		resp, err := c.transport.RoundTrip(req)
		if err != nil {
			return err
		}
		c.Root, err = io.ReadAll(resp.Body)
		return errors.Join(err, resp.Body.Close())
	}
	for {
		if err := try(); err == nil || !sleep.For(ctx, 50*time.Millisecond) {
			return err
		}
	}
}

// Close ends the CA's processes and proxies.
func (c *CA) Close() {
	for _, cmd := range c.processes {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // reports the kill
	}
	for _, s := range c.servers {
		s.CloseClientConnections()
		s.Close()
	}
	c.transport.CloseIdleConnections()
}

// Roots returns a new pool with Root.
func (c *CA) Roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(c.Root)
	return pool
}

// Counts has what a CA has created, according to its own log.
type Counts struct{ Accounts, Orders, Certificates int }

// Counts returns the totals since the start.
func (c *CA) Counts() Counts {
	log := c.log()
	count := func(text string) int { return bytes.Count(log, []byte(text)) }
	return Counts{count(" accounts in memory"), count(" Added order "), count(" Issued certificate ")}
}

func (c *CA) log() []byte {
	text, _ := os.ReadFile(filepath.Join(c.dir, "pebble.log")) // missing only if the start failed
	return text
}
