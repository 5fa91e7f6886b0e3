package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/signal"
	"strings"
	"time"
)

// trialEnv names the variable that turns any run into a check that it still works: it takes one sample at the smallest
// sizes, judges no figure, and leaves the page as it is.
const trialEnv = "MUSTER_BENCH_TRIAL"

func main() { os.Exit(run(os.Args[1:])) }

func run(args []string) int {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()
	if len(args) == 0 {
		args = []string{"run"}
	}
	var err error
	switch args[0] {
	case "run":
		err = runCommand(ctx, args[1:])
	case "commit":
		if os.Getenv(trialEnv) != "" {
			args = append(args, "-rounds", "1", "-for", "100ms")
		}
		err = commitCommand(ctx, args[1:])
	case "commit-arm":
		err = commitArmProcess(ctx, args[1:])
	case "node":
		err = nodeProcess(ctx, args[1:])
	case "daemon":
		err = daemonProcess(ctx, args[1:])
	case "read":
		err = readPlain(args[len(args)-1])
	case "planes":
		err = planesProcess(ctx, args[1:])
	case "gateway":
		err = embeddedProcess(ctx, args[1:])
	case "serve", "load", "memory", "core", "relay":
		err = processCommand(ctx, args[0], args[1:])
	default:
		err = fmt.Errorf("unknown command %q: want run or commit", args[0])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		return 1
	}
	return 0
}

func runCommand(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("run", flag.ContinueOnError)
	only := fs.String("only", "", "run these scenarios only, for example B1,B4")
	smoke := fs.Bool("smoke", false, "small sizes; exit 1 when a ratio is off by more than the slack")
	samples := fs.Int("samples", 9, "samples of each measurement")
	out := fs.String("out", "", "page in which to replace the measured tables")
	envoy := fs.String("envoy", "", "an Envoy 1.40 binary, for B16 and proxies; without it they are left out")
	nginx := fs.String("nginx", "", "an nginx binary, for proxies and requests; without it proxies leaves nginx out")
	caddy := fs.String("caddy", "", "a Caddy binary, for proxies; without it Caddy is left out")
	consul := fs.String("consul", "", "a Consul binary, for discovery")
	muster := fs.String("muster", "", "a muster binary, for B17, plugins, routes and growth; without it B17 is left out")
	tlsModes := fs.String("tls", "plain", "plain, mtls or both")
	var growth growthFlags
	growth.add(fs)
	if err := fs.Parse(args); err != nil {
		return err
	}
	trial := os.Getenv(trialEnv) != ""
	if trial {
		*smoke, *samples = true, 1
	}
	var names []string
	if *only != "" {
		names = strings.Split(*only, ",")
	}
	if err := setTestCertificate(); err != nil {
		return err
	}
	var all error
	rep := &report{}
	for _, mode := range []struct{ name, suffix string }{{"plain", ""}, {"mtls", " (mutual TLS)"}} {
		if *tlsModes == "both" || *tlsModes == mode.name {
			rep.suffix = mode.suffix
			r := &runner{smoke: *smoke, tls: mode.name == "mtls", samples: *samples, envoy: *envoy, muster: *muster, nginx: *nginx, caddy: *caddy, consul: *consul, report: rep, growthFlags: growth}
			all = errors.Join(all, r.run(ctx, names))
		}
	}
	for _, t := range rep.tables {
		text := rep.markdown(t, conditions(*samples))
		fmt.Printf("%s\n\n%s\n", t.id, text)
		if *out != "" {
			all = errors.Join(all, writeTable(*out, t.id, text, trial))
		}
	}
	for _, g := range rep.gates {
		fmt.Println(g.outcome())
	}
	if *smoke && !trial {
		for _, g := range rep.failed(1.5) {
			all = errors.Join(all, fmt.Errorf("%s: measured %s, but the target is %s (with a slack of 1.5)", g.id, number(g.got), g.target()))
		}
	}
	return all
}

func processCommand(ctx context.Context, what string, args []string) error {
	fs := flag.NewFlagSet(what, flag.ContinueOnError)
	armName := fs.String("arm", "", "")
	addr := fs.String("addr", "", "")
	streams := fs.Int("streams", 1, "")
	resources := fs.Int("resources", 1, "")
	revisions := fs.Int("revisions", 0, "")
	withTLS := fs.Bool("tls", false, "")
	agent := fs.String("agent", "envoy", "")
	id, upstream, dir := fs.String("id", "node", ""), fs.String("upstream", "", ""), fs.String("dir", "", "")
	if err := fs.Parse(args); err != nil {
		return err
	}
	var server, client *tls.Config
	if *withTLS {
		var err error
		if server, client, err = testTLS(); err != nil {
			return err
		}
	}
	if what == "memory" {
		return answer(func(request) (reply, error) { return memoryProcess(*resources, *revisions) })
	}
	if what == "core" {
		return coreProcess(ctx, *resources)
	}
	if what == "relay" {
		return relayProcess(ctx, *id, *upstream, *addr, *dir)
	}
	if what == "serve" {
		return serveProcess(*armName, *resources, server)
	}
	return loadProcess(ctx, *id, *agent, *addr, *streams, *resources, client)
}

const certEnv, keyEnv = "MUSTER_BENCH_CERT", "MUSTER_BENCH_KEY"

// setTestCertificate makes one self-signed certificate that both sides of a run
// present and trust; the child processes inherit it through the environment.
func setTestCertificate() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	if err != nil {
		return err
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}
	return errors.Join(os.Setenv(certEnv, hex.EncodeToString(der)), os.Setenv(keyEnv, hex.EncodeToString(keyDER)))
}

func testTLS() (server, client *tls.Config, err error) {
	der, err1 := hex.DecodeString(os.Getenv(certEnv))
	keyDER, err2 := hex.DecodeString(os.Getenv(keyEnv))
	if err := errors.Join(err1, err2); err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, nil, err
	}
	key, err := x509.ParseECPrivateKey(keyDER)
	if err != nil {
		return nil, nil, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	pair := []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}
	server = &tls.Config{Certificates: pair, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}}
	client = &tls.Config{Certificates: pair, RootCAs: pool, ServerName: "localhost", MinVersion: tls.VersionTLS13}
	return server, client, nil
}
