package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/chaos/netlab"
	"github.com/musterhq/muster/test/chaos/oracle"
)

// shop is the group of the sites.
const shop = "shop"

// shutdownDelay is how long a stopping data plane accepts requests after it has failed readiness.
const shutdownDelay = 2 * time.Second

// site is a relay, an agent with Envoy, or an embedded gateway, as a process beside the clients.
type site struct {
	program
	command string // relay, agent or gateway
	dir     string
	port    int // the first of its five
	// belowRelays makes it connect to the relays instead of the servers.
	belowRelays bool
	// token is for its next start, and startedWith the one that the process has.
	token, startedWith string
	// servers, if set, replace those of the token at its next start.
	servers []string

	// outages is odd from a kill until it serves again, and stops likewise for a graceful stop.
	outages, stops atomic.Int64
}

func (s *site) addr(offset int) string { return "127.0.0.1:" + strconv.Itoa(s.port+offset) }

// xdsAddr is where a relay serves.
func (s *site) xdsAddr() string { return netlab.HubIP + ":" + strconv.Itoa(s.port) }

// sites are the recommended set-up: two relays, and an agent and a gateway each at the servers and
// below the relays. All join with tokens.
type sites struct {
	*cluster
	relays, planes []*site
	upstream       *http.Server
	upstreamPorts  []int
	serving        sync.WaitGroup

	// requests and synced count what was checked.
	requests, synced atomic.Int64
	// skew is added to the revision that a SYNCED data plane must serve; see proveUnserved.
	skew atomic.Uint64

	rollouts rollouts

	mu sync.Mutex
	// marked are the versions whose route /revision names their own revision.
	marked map[oracle.Version]bool
	broken []string
}

// newSites creates the group and starts the sites and their upstream.
func newSites(ctx context.Context, c *cluster, dir string) (*sites, error) {
	s := &sites{cluster: c, marked: map[oracle.Version]bool{}, upstream: &http.Server{Handler: http.HandlerFunc(echoPath), ReadHeaderTimeout: time.Minute}}
	for range 2 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return s, err
		}
		s.upstreamPorts = append(s.upstreamPorts, l.Addr().(*net.TCPAddr).Port)
		s.serving.Go(func() { _ = s.upstream.Serve(l) }) // until close
	}
	for i, command := range []string{"relay", "relay", "agent", "gateway", "agent", "gateway"} {
		id := fmt.Sprintf("%s-%d", command, i)
		p := &site{
			program: program{id: id, log: filepath.Join(c.dir, id+".log"), old: c.old},
			command: command, dir: filepath.Join(dir, id), port: 9000 + 10*i, belowRelays: i >= 4,
		}
		if command == "relay" {
			s.relays = append(s.relays, p)
		} else {
			s.planes = append(s.planes, p)
		}
	}
	// Only this command uses the servers' names, since each may have to wait for a dead name server.
	if _, err := c.cliAt(ctx, c.members()[0].host, c.advertisedAddrs(adminPort), "", "group", "create", shop); err != nil {
		return s, err
	}
	if _, err := c.cli(ctx, fmt.Sprintf(shopFile, s.upstreamPorts[0]), "apply", "-g", shop, "-f", "-"); err != nil {
		return s, err
	}
	if err := s.newTokens(ctx); err != nil {
		return s, err
	}
	for _, p := range s.all() {
		if err := s.start(p); err != nil {
			return s, err
		}
	}
	for _, p := range s.planes {
		if err := p.await(ctx); err != nil {
			return s, err
		}
	}
	return s, nil
}

func (s *sites) all() []*site { return slices.Concat(s.relays, s.planes) }

// newTokens gives every site a new token for its next start. A token names one server, so the sites
// must learn the others.
func (s *sites) newTokens(ctx context.Context) (err error) {
	for _, p := range s.all() {
		role, servers := musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, s.advertisedAddrs(xdsPort)[:1]
		if p.command == "relay" {
			role = musterv1.JoinRole_JOIN_ROLE_RELAY
		}
		if p.belowRelays {
			servers = []string{s.relays[0].xdsAddr(), s.relays[1].xdsAddr()}
		}
		if p.token, err = s.token(ctx, role, shop, servers...); err != nil {
			return err
		}
	}
	return nil
}

// start starts a site's process.
func (s *sites) start(p *site) error {
	args := append([]string{p.command, "--log-format", "json"}, p.flags...)
	p.startedWith = p.token
	if p.token != "" {
		args = append(args, "--join-token", p.token)
	}
	if len(p.servers) > 0 {
		args, p.servers = append(args, "--servers", strings.Join(p.servers, ",")), nil
	}
	if p.command != "relay" {
		args = append(args, "--shutdown-delay", shutdownDelay.String(), "--label", "site="+p.id)
	}
	switch p.command {
	case "relay":
		args = append(args, "--relay-id", p.id, "--data-dir", p.dir, "--xds-addr", p.xdsAddr(), "--ops-addr", p.addr(1), "--shutdown-grace", "1s")
	case "gateway":
		args = append(args, "--node-id", p.id, "--data-dir", p.dir, "--http-addr", p.addr(0), "--https-addr", "", "--ops-addr", p.addr(1))
	case "agent":
		args = append(args, "--node-id", p.id, "--data-dir", p.dir, "--ops-addr", p.addr(1), "--xds-addr", p.addr(2),
			"--envoy", s.envoy, "--http-addr", p.addr(0),
			"--https-addr", p.addr(3), "--admin-port", strconv.Itoa(p.port+4), "--", "--concurrency", "1")
	}
	return s.launch(&p.program, nil, args)
}

// restart kills or stops a site, calls meanwhile, and returns when a data plane serves again.
// Requests may fail only after a kill.
func (s *sites) restart(ctx context.Context, p *site, kill bool, meanwhile func() error) error {
	phase := &p.stops
	if kill {
		phase = &p.outages
	}
	phase.Add(1)
	defer phase.Add(1)
	if kill {
		p.kill()
	} else if err := p.stop(ctx); err != nil {
		return violated("%v", err)
	}
	if err := meanwhile(); err != nil {
		return err
	}
	if err := s.start(p); err != nil || p.command == "relay" {
		return err
	}
	return p.await(ctx)
}

// close ends the sites and their upstream.
func (s *sites) close() {
	for _, p := range s.all() {
		p.kill()
	}
	_ = s.upstream.Close()
	s.serving.Wait()
}
