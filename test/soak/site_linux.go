package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/musterhq/muster/client"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/internal/pebble"
)

// The roles of processes. All but Envoy's are commands of muster.
const (
	serverRole  = "server"
	relayRole   = "relay"
	agentRole   = "agent"
	gatewayRole = "gateway"
	envoyRole   = "envoy"
)

// shop is the group that lives throughout.
const shop = "shop"

// site is the recommended set-up on loopback: three servers with the built-in CA, a relay, an agent with Envoy
// below the relay, and a gateway that connects to the servers.
type site struct {
	muster, envoy, pebble, dir string

	processes  []*process
	agent      *process
	gateway    *process
	relayAddr  string
	envoyAdmin string
	envoyPid   int
	ca         *pebble.CA // nil without Pebble
	registry   *registry

	cli    control.API
	client *client.Client
}

func (s *site) planes() []*process { return []*process{s.agent, s.gateway} }

func (s *site) secrets() string { return filepath.Join(s.dir, "secrets") }

// freeAddrs fills each address with a free port of the host.
func freeAddrs(host string, addrs ...*string) error {
	for _, addr := range addrs {
		port, err := ports.Free()
		if err != nil {
			return err
		}
		*addr = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return nil
}

func portOf(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }

func (s *site) start(ctx context.Context) error {
	for _, step := range []func(context.Context) error{s.startRegistry, s.startServers, s.startRelay, s.startAgent, s.startGateway} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// stop ends the processes, the newest first.
func (s *site) stop() {
	if s.client != nil {
		s.client.Close()
	}
	for _, p := range slices.Backward(s.processes) {
		p.end(syscall.SIGTERM)
	}
	if s.ca != nil {
		s.ca.Close()
	}
	if s.registry != nil {
		s.registry.server.Close()
	}
}

// checkRunning returns an error if a lasting process has exited, or the agent's first Envoy.
func (s *site) checkRunning() error {
	for _, p := range s.processes {
		if err := p.checkRunning(); err != nil {
			return err
		}
	}
	if pid, err := childOf(s.agent.cmd.Process.Pid); err != nil || pid != s.envoyPid {
		return fmt.Errorf("the agent's Envoy has exited; see %s", s.agent.log)
	}
	return nil
}

// add starts a process that runs until stop, and is sampled.
func (s *site) add(role, name string, args ...string) (*process, error) {
	var ops string
	if err := freeAddrs("127.0.0.1", &ops); err != nil {
		return nil, err
	}
	p, err := s.run(role, name, append([]string{"--ops-addr", ops}, args...)...)
	if err != nil {
		return nil, err
	}
	p.ops = ops
	s.processes = append(s.processes, p)
	return p, nil
}

// command runs a command of the CLI, and returns its output.
func (s *site) command(ctx context.Context, args ...string) (string, error) {
	out, err := s.cli.CLI(ctx, "", args...)
	return strings.TrimSpace(out), err
}

func (s *site) token(ctx context.Context, role string, args ...string) (string, error) {
	return s.command(ctx, append([]string{"join-token", "create", "--ttl", "1m", "--for", role}, args...)...)
}

func (s *site) startServers(ctx context.Context) error {
	managers := filepath.Join(s.dir, "secrets.yaml")
	text := fmt.Sprintf("managers:\n- {name: files/shop, groups: [%s], directory: %q}\n", shop, s.secrets())
	if s.pebble != "" {
		issuer, err := s.startCA(ctx)
		if err != nil {
			return err
		}
		text += "- " + issuer
	}
	if err := errors.Join(os.Mkdir(s.secrets(), 0o700), os.WriteFile(managers, []byte(text), 0o600)); err != nil {
		return err
	}
	join := []string{"--bootstrap"}
	for i := range 3 {
		var admin, xds, raft string
		if err := freeAddrs("127.0.0.1", &admin, &xds, &raft); err != nil {
			return err
		}
		name := fmt.Sprint("server-", i+1)
		p, err := s.add(serverRole, name, append(join,
			"--server-id", name, "--admin-addr", admin, "--xds-addr", xds, "--raft-addr", raft, "--secrets-file", managers, "--ops-profiles",
			"--promote-after", "200ms", "--certificate-lifetime", "2m", "--snapshot-threshold", "64", "--snapshot-interval", "5s")...)
		if err != nil {
			return err
		}
		s.cli.AdminAddrs = append(s.cli.AdminAddrs, "https://"+admin)
		if i > 0 {
			continue
		}
		var token string
		if err := p.until(ctx, func() (err error) {
			if err = s.signIn(p); err == nil {
				token, err = s.token(ctx, serverRole)
			}
			return err
		}); err != nil {
			return err
		}
		join = []string{"--servers", raft, "--join-token", token}
	}
	if err := s.dial(ctx); err != nil {
		return err
	}
	return s.processes[2].until(ctx, func() error {
		list, err := musterv1.NewClusterServiceClient(s.client).ListPeers(ctx, &musterv1.ListPeersRequest{})
		if err != nil {
			return err
		}
		if len(list.GetPeers()) < 3 || slices.ContainsFunc(list.GetPeers(), func(p *musterv1.Peer) bool { return !p.GetVoter() || !p.GetReady() }) {
			return errors.New("the cluster has no three ready voters")
		}
		_, err = s.command(ctx, "group", "create", shop, "--history-limit", "20")
		return err
	})
}

// signIn takes the API key and the CA from the first server.
func (s *site) signIn(first *process) error {
	key, err := os.ReadFile(filepath.Join(first.dir, "first-api-key"))
	if err != nil {
		return err
	}
	s.cli.Key = strings.TrimSpace(string(key))
	s.cli.Home, s.cli.CAFile = s.dir, filepath.Join(first.dir, "tls", "ca.pem")
	return nil
}

func (s *site) dial(ctx context.Context) error {
	pem, err := os.ReadFile(s.cli.CAFile)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	s.client, err = client.Dial(ctx, client.Config{Servers: s.cli.AdminAddrs, APIKey: s.cli.Key, TLS: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}})
	return err
}

func (s *site) startRelay(ctx context.Context) error {
	token, err := s.token(ctx, relayRole)
	if err == nil {
		err = freeAddrs("127.0.0.1", &s.relayAddr)
	}
	if err == nil {
		_, err = s.add(relayRole, "relay", "--relay-id", "relay", "--join-token", token, "--xds-addr", s.relayAddr, "--ops-profiles")
	}
	return err
}

// planeFlags returns the flags that an agent and a gateway have in common.
func (s *site) planeFlags(role, token string) []string {
	flags := []string{"-g", shop, "--node-id", role, "--label", "kind=" + role, "--join-token", token, "--drain-time", "2s"}
	return append(flags, "--metrics-idle-time", metricsIdleTime.String(), "--registries-file", s.registry.file)
}

// The data planes have addresses of their own, because the listeners of the group have the same ports in both.
const agentHost, gatewayHost = "127.0.0.2", "127.0.0.3"

func (s *site) startAgent(ctx context.Context) error {
	token, err := s.token(ctx, "data-plane", "-g", shop, "--servers", s.relayAddr)
	if err != nil {
		return err
	}
	var http, https string
	if err := errors.Join(freeAddrs(agentHost, &http, &https), freeAddrs("127.0.0.1", &s.envoyAdmin)); err != nil {
		return err
	}
	if s.agent, err = s.add(agentRole, agentRole, slices.Concat(s.planeFlags(agentRole, token),
		[]string{"--http-addr", http, "--https-addr", https, "--envoy", s.envoy, "--admin-port", portOf(s.envoyAdmin), "--shutdown-delay", "0s", "--", "--concurrency", "1"})...); err != nil {
		return err
	}
	s.agent.http, s.agent.https = http, https
	return s.agent.until(ctx, func() (err error) {
		if _, err = fetch(ctx, request{addr: s.envoyAdmin, path: "/memory"}); err == nil { // earlier children only check the binary
			s.envoyPid, err = childOf(s.agent.cmd.Process.Pid)
		}
		return err
	})
}

func (s *site) startGateway(ctx context.Context) error {
	token, err := s.token(ctx, "data-plane", "-g", shop)
	if err != nil {
		return err
	}
	var http, https string
	if err := freeAddrs(gatewayHost, &http, &https); err != nil {
		return err
	}
	if s.gateway, err = s.add(gatewayRole, gatewayRole, append(s.planeFlags(gatewayRole, token), "--http-addr", http, "--https-addr", https)...); err != nil {
		return err
	}
	s.gateway.http, s.gateway.https = http, https
	return nil
}
