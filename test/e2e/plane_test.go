package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/ports"
)

// ackTimeout limits the time until data planes have a revision, on a busy machine.
const ackTimeout = 25 * time.Second

// site is a muster server with the data planes of its tests.
type site struct {
	*control.Dev
	// drainSeconds is envoy.Config.DrainSeconds for its Envoys.
	drainSeconds int
	// agents gives its Envoys agents, whatever their groups are called.
	agents bool
	// interpose, if not nil, gets the address of an Envoy's server or agent, and returns the one that the Envoy uses.
	interpose func(server string) string
	// always is a file whose objects sync adds to each configuration, or "".
	always string
	// startPlanes, if not nil, starts the data planes of a group instead of planes.
	startPlanes func(s *site, t testing.TB, group string) []*plane
	// gatewayHost is where its embedded gateways listen; "" is 127.0.0.1. Those of a group with further listeners need one each.
	gatewayHost string
	// ownedRules has the matches of ownedRule in each group's last configuration. It may be nil if there are never any.
	ownedRules *sync.Map
}

// newSiteHere starts a server in this process for one test.
func newSiteHere(t *testing.T) *site {
	t.Helper()
	testmode.SkipIfShort(t)
	api, stop, err := control.StartHere(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Errorf("the server did not stop cleanly: %v", err)
		}
	})
	return &site{Dev: &control.Dev{API: api}, ownedRules: &sync.Map{}}
}

// group creates a group that the test deletes at its end.
func (s *site) group(t testing.TB, id string) {
	t.Helper()
	if _, err := s.Admin.CreateGroup(t.Context(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id}}); err != nil {
		t.Fatalf("create group %s: %v", id, err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 10*time.Second)
		defer cancel()
		_, _ = s.Admin.DeleteGroup(ctx, &musterv1.DeleteGroupRequest{Group: id, Force: true})
	})
}

// ownedRule matches a global rule with an owner, which a configuration has on one line of a list, with its id and its owner.
var ownedRule = regexp.MustCompile(`(?m)^- \{id: ([\w.-]+), labels: \{muster/owner: (\w+)\}.*\n`)

// sync makes a group hold exactly what a file declares, by the command line, and returns the group's revision.
// Owned rules are deleted first and written last, because they forbid some changes of other objects.
func (s *site) sync(ctx context.Context, group, config string) (revision uint64, err error) {
	run := func(stdin string, args ...string) {
		if err == nil {
			var r uint64
			r, err = s.commitBy(ctx, stdin, append(args, "--group", group)...)
			revision = max(revision, r)
		}
	}
	var applied [][]string
	if s.ownedRules != nil {
		defer func() { s.ownedRules.Store(group, applied) }()
		if earlier, found := s.ownedRules.Load(group); found {
			for _, rule := range earlier.([][]string) {
				run("", "delete", "global_rule/"+rule[1], "--owner", rule[2], "--yes")
			}
		}
	}
	args := []string{"sync", "-f", "-", "--yes"}
	if s.always != "" {
		args = append(args, "-f", s.always)
	}
	run(ownedRule.ReplaceAllString(config, ""), args...)
	for _, rule := range ownedRule.FindAllStringSubmatch(config, -1) {
		if run("global_rules:\n"+rule[0], "apply", "-f", "-", "--owner", rule[2]); err == nil {
			applied = append(applied, rule)
		}
	}
	return revision, err
}

// commitBy runs a command that writes, and returns its revision.
func (s *site) commitBy(ctx context.Context, stdin string, args ...string) (uint64, error) {
	out, err := s.CLI(ctx, stdin, append(args, "-o", "json")...)
	if err != nil {
		return 0, err
	}
	var resp struct {
		Revision json.Number `json:"revision"`
	}
	if err := json.Unmarshal([]byte(out), &resp); err != nil {
		return 0, fmt.Errorf("muster %s -o json printed %q: %w", args[0], out, err)
	}
	if resp.Revision == "" {
		return 0, nil
	}
	return strconv.ParseUint(resp.Revision.String(), 10, 64)
}

// wait returns when n data planes are connected and all have the revision.
func (s *site) wait(ctx context.Context, group string, revision uint64, n int) error {
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	least := uint32(n)
	stream, err := s.Fleet.Wait(ctx, &musterv1.WaitRequest{
		Group: group, Revision: revision, AckedPercent: 100, MinDataPlanes: &least,
	})
	if err != nil {
		return err
	}
	var last *musterv1.WaitResponse
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("wait for revision %d of %s on %d data planes: %w; the last that was heard: %v", revision, group, n, err, last)
		}
		last = resp
	}
	if !last.GetDone() {
		return fmt.Errorf("wait for revision %d of %s ended undone: %v", revision, group, last)
	}
	return nil
}

// plane is a data plane under test.
type plane struct {
	name  string // such as envoy-1.40.2 or gateway
	id    string // its node id
	gate  behaviour.Gate
	envoy *envoy.Process // nil for the embedded gateway
	agent *agentHere     // nil without one
}

// planes starts the Envoys and an embedded gateway in a group. It leaves out Envoys without
// ADS: they receive resources in no order, so that changes may fail requests.
func (s *site) planes(t testing.TB, group string) []*plane {
	t.Helper()
	if s.startPlanes != nil {
		return s.startPlanes(s, t, group)
	}
	var all []*plane
	for i, binary := range envoys {
		if !binary.PerType {
			// Each has an address of its own, since all of a group listen on the same ports.
			all = append(all, s.startEnvoyAt(t, group, binary, fmt.Sprintf("127.0.0.%d", 10+i)))
		}
	}
	return append(all, s.startGateway(t, group))
}

// oldPlanes starts the Envoy of oldEnvoys, if there is one, beside those of planes.
func (s *site) oldPlanes(t testing.TB, group string) (all []*plane) {
	t.Helper()
	for _, binary := range oldEnvoys {
		all = append(all, s.startEnvoyAt(t, group, binary, "127.0.0.9"))
	}
	return all
}

// startEnvoyAt runs an Envoy with the bootstrap that `muster bootstrap envoy` prints. more are
// further flags of the command.
func (s *site) startEnvoyAt(t testing.TB, group string, binary envoy.Binary, address string, more ...string) *plane {
	t.Helper()
	testmode.NeedLoopback(t, address)
	port := planePorts(t)
	p := &plane{
		name: "envoy-" + binary.Name(),
		id:   fmt.Sprintf("envoy-%s-%d", binary.Name(), port[0]),
		gate: behaviour.Gate{HTTP: net.JoinHostPort(address, strconv.Itoa(port[0])), HTTPS: net.JoinHostPort(address, strconv.Itoa(port[1])), Envoy: true},
	}
	servers := strings.Join(s.XDSAddrs, ",")
	if s.agents || strings.HasPrefix(group, withAgents) {
		p.agent = s.agentHere(t, group, p.id)
		servers, more = p.agent.addr, append(more, "--agent-socket", p.agent.socket)
	}
	if s.interpose != nil {
		servers = s.interpose(servers)
	}
	args := append([]string{
		"bootstrap", "envoy", "--group", group,
		"--node-id", p.id,
		"--http-addr", p.gate.HTTP,
		"--https-addr", p.gate.HTTPS,
		"--admin-port", strconv.Itoa(port[2]),
		"--servers", servers,
	}, more...)
	if binary.SotW {
		args = append(args, "--sotw")
	}
	if binary.PerType {
		args = append(args, "--per-type")
	}
	bootstrap, err := s.CLI(t.Context(), "", args...)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	p.gate.Log, p.gate.Metrics = envoy.AccessLog(dir), "http://"+loopback(port[2])+"/stats/prometheus"
	p.envoy, err = envoy.Start(t.Context(), envoy.Config{
		Binary:       binary,
		Bootstrap:    []byte(bootstrap),
		Admin:        loopback(port[2]),
		Dir:          dir,
		DrainSeconds: s.drainSeconds,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		tail := 3000
		if !p.envoy.Running() {
			t.Errorf("%s ended by itself", p.name)
			tail = 30000 // a crash report is long
		}
		p.envoy.Stop()
		if t.Failed() {
			t.Logf("%s of group %s said:\n%s", p.name, group, p.envoy.LogTail(tail))
		}
	})
	return p
}

// planePorts reserves the ports of a data plane until the test ends.
func planePorts(t testing.TB) (port [3]int) {
	t.Helper()
	for i := range port {
		var err error
		if port[i], err = ports.Free(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ports.Release(port[i]) })
	}
	return port
}

// startGateway runs an embedded gateway in this process.
func (s *site) startGateway(t testing.TB, group string) *plane { return s.startGatewayIn(t, group, "") }

// startGatewayIn runs one with a directory for logs, or "".
func (s *site) startGatewayIn(t testing.TB, group, logDir string) *plane {
	t.Helper()
	return s.startGatewayWith(t, group, logDir, nil)
}

// startGatewayWith also gives it node metadata.
func (s *site) startGatewayWith(t testing.TB, group, logDir string, metadata map[string]any) *plane {
	t.Helper()
	port := planePorts(t)
	host := cmp.Or(s.gatewayHost, "127.0.0.1")
	testmode.NeedLoopback(t, host)
	p := &plane{
		name: "gateway", id: fmt.Sprintf("gateway-%d", port[0]),
		gate: behaviour.Gate{HTTP: net.JoinHostPort(host, strconv.Itoa(port[0])), HTTPS: net.JoinHostPort(host, strconv.Itoa(port[1]))},
	}
	requests, err := os.Create(filepath.Join(t.TempDir(), "access.log"))
	if err != nil {
		t.Fatal(err)
	}
	p.gate.Log, p.gate.Metrics = requests.Name(), "http://"+loopback(port[2])+"/metrics"
	var log bytes.Buffer
	g, err := gateway.New(gateway.Config{
		HTTPAddr: p.gate.HTTP, HTTPSAddr: p.gate.HTTPS, StatusAddr: loopback(port[2]), DrainTimeout: time.Second,
		Servers: s.XDSAddrs, Insecure: true, Group: group, NodeID: p.id, AccessLog: requests, LogDir: logDir, Metadata: metadata,
		Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- g.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the gateway did not stop cleanly: %v", err)
		}
		_ = requests.Close()
		if t.Failed() {
			t.Logf("the gateway of group %s said:\n%s", group, &log)
		}
	})
	return p
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// settled returns when the data plane accepts connections and has no listener or cluster that
// is still warming.
func (p *plane) settled(ctx context.Context) error {
	return eventually(ctx, 30*time.Second, func() error {
		if p.envoy != nil {
			if !p.envoy.Running() {
				return fmt.Errorf("%s has ended", p.name)
			}
			warming, err := p.envoy.Sum(ctx, `^(listener_manager\.total_listeners_warming|cluster_manager\.warming_clusters)$`)
			if err != nil {
				return err
			}
			if warming != 0 {
				return fmt.Errorf("%s is warming %d listeners and clusters", p.name, warming)
			}
		}
		conn, err := net.DialTimeout("tcp", p.gate.HTTP, time.Second)
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		return conn.Close()
	})
}

// eventually calls try until it returns no error, at most for the timeout.
func eventually(ctx context.Context, timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := try()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v: %w", timeout, err)
		}
		select {
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// get requests host/path from the data plane's HTTP port; header alternates names and values.
func (p *plane) get(ctx context.Context, url string, header ...string) (int, string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	host, path, _ := strings.Cut(url, "/")
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.gate.HTTP+"/"+path, nil)
	if err != nil {
		return 0, "", err
	}
	req.Host = host
	req.Close = true
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}
