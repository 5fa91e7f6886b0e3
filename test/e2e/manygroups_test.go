//go:build e2e

package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
)

const (
	regionCount, tenantCount = 12, 30
	// The failing region is in the second wave. The remote region's gateway is a process, which the test stops.
	failingRegion, remoteRegion = "region-03", "region-12"
	// privateTenant admits one address, fullTenant has used its quota, and busyTenant has a rollout that waits for approval.
	privateTenant, fullTenant, busyTenant = "tenant-01", "tenant-02", "tenant-03"
	regionPlan                            = "100%:5s;requests=20,latency=off"
	shopURL                               = "shop.example.com/orders"
)

// platform is three servers with the groups of a platform team.
type platform struct {
	*site
	t                *testing.T
	cluster          *control.Cluster
	dir              string
	regions, tenants []string
	planes           map[string]*plane // by group
	remote           *control.Gateway
}

// groupRow is a row of a command on several groups.
type groupRow struct {
	Group, Result, Detail string
	OK                    bool
}

// TestManyGroups_TheJobsOfAPlatformTeam runs the commands of docs/change/many-groups.md on a fleet with faults, and checks what
// clients get afterwards.
func TestManyGroups_TheJobsOfAPlatformTeam(t *testing.T) {
	t.Parallel()
	testmode.NeedLoopback(t, "127.0.0.7", "127.0.0.66", "127.0.0.67")
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	p := startPlatform(t)
	old, next := startBackend(t, "old"), startBackend(t, "next")
	p.startDataPlanes(old.Addr())
	p.shipFirstRelease(old.Addr())
	p.loadRegions()
	p.shipToAFailingRegion(next.Addr())
	p.stopRemoteRegion()
	p.banAnAddress()
	p.shipThroughALeaderChange(next.Addr())
	p.enforceAndRotate()
	p.revokeAConsumer()
	p.findAndRevertDrift(old.Addr())
}

func startPlatform(t *testing.T) *platform {
	t.Helper()
	p := &platform{t: t, dir: t.TempDir(), planes: map[string]*plane{}}
	var err error
	if p.cluster, err = control.StartCluster(t.Context(), muster, p.dir, 3); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.cluster.Close)
	p.site = &site{Dev: &control.Dev{API: p.cluster.API, Config: control.DevConfig{Binary: muster, DataDir: p.dir}}}
	groups := "groups:\n  - {id: new-tenants, labels: {env: tenant}, template: platform}\n"
	for i := 1; i <= regionCount; i++ {
		p.regions = append(p.regions, fmt.Sprintf("region-%02d", i))
		groups += fmt.Sprintf("  - {id: %s, labels: {env: prod}, rollout: %q}\n", p.regions[i-1], regionPlan)
	}
	for i := 1; i <= tenantCount; i++ {
		p.tenants = append(p.tenants, fmt.Sprintf("tenant-%02d", i))
		groups += fmt.Sprintf("  - {id: %s, labels: {env: tenant}}\n", p.tenants[i-1])
	}
	p.must("", "group", "apply", p.write("groups.yaml", groups))
	return p
}

// startDataPlanes gives each group a data plane, and the tenants their configurations. The first region has an Envoy, and every
// second group is below a relay.
func (p *platform) startDataPlanes(backend string) {
	servers := strings.Join(p.XDSAddrs, ",")
	relayed := p.below(startRelay(p.t, func() (*control.Relay, error) { return control.StartRelay(muster, p.dir, "edge", servers) }))
	for i, group := range append(p.regions[:regionCount:regionCount], p.tenants...) {
		switch {
		case i == 0:
			p.planes[group] = relayed.startEnvoy(p.t, group, envoys[0])
		case group == remoteRegion:
			p.startRemoteRegion()
		case i%2 == 0:
			p.planes[group] = relayed.startGateway(p.t, group)
		default:
			p.planes[group] = p.startGateway(p.t, group)
		}
	}
	p.write("tenant.yaml", fmt.Sprintf(`routes:
  - {id: shop, uri: /orders, upstream: {nodes: {%[1]q: 1}}}
  - {id: partners, uri: /partners, plugins: {key-auth: {}}, upstream: {nodes: {%[1]q: 1}}}
consumers: [{username: acme, plugins: {key-auth: {key: leaked}}}]
`, backend))
	p.must("", "apply", p.path("tenant.yaml"), "--groups", "env=tenant", "--urgent")
	p.must("global_rules: {ip-restriction: {whitelist: [127.0.0.1, 127.0.0.66]}}", "apply", "-", "-g", privateTenant)
	p.must("", "group", "quota", fullTenant, "--objects", "3", "--changes-per-minute", "1")
	p.must("", "wait", "-A", "--timeout", "2m")
	p.must(fmt.Sprintf("routes: [{id: new, uri: /new, upstream: {nodes: {%q: 1}}}]", backend), "apply", "-", "-g", busyTenant, "--rollout", "100%:approve")
}

func (p *platform) startRemoteRegion() {
	g, err := p.StartGateway(remoteRegion, "remote", "--servers", strings.Join(p.XDSAddrs, ","))
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(g.Kill)
	p.remote, p.planes[remoteRegion] = g, &plane{name: "remote", gate: behaviour.Gate{HTTP: g.HTTP}}
}

func (p *platform) stopRemoteRegion() {
	p.remote.Kill()
	testwait.Until(p.t, "the remote region is offline", func() bool {
		resp, err := p.Admin.GetGroup(p.t.Context(), &musterv1.GetGroupRequest{Group: remoteRegion})
		return err == nil && resp.GetGroup().GetDataPlanes() == 0
	})
}

func (p *platform) path(name string) string { return filepath.Join(p.dir, name) }

func (p *platform) write(name, text string) string {
	p.t.Helper()
	if err := os.MkdirAll(filepath.Dir(p.path(name)), 0o700); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(p.path(name), []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
	return p.path(name)
}

func (p *platform) must(stdin string, args ...string) string {
	p.t.Helper()
	out, err := p.CLI(p.t.Context(), stdin, args...)
	if err != nil {
		p.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// expect runs a command on several groups, and compares the results of some. It must succeed exactly if all its rows do.
func (p *platform) expect(want map[string]string, args ...string) {
	p.t.Helper()
	started := time.Now()
	out, progress, err := p.CLIOutputs(p.t.Context(), "", append(args, "-o", "json")...)
	p.t.Logf("muster %s: %s", args[0], time.Since(started).Round(100*time.Millisecond))
	var rows []groupRow
	if bad := json.Unmarshal([]byte(out), &rows); bad != nil {
		p.t.Fatalf("%v: %v\n%s", args, bad, progress)
	}
	allOK, wantsFailure, seen := true, false, 0
	for _, row := range rows {
		allOK = allOK && row.OK
		if results, listed := want[row.Group]; listed {
			seen, wantsFailure = seen+1, wantsFailure || !row.OK
			if !strings.Contains("|"+results+"|", "|"+row.Result+"|") {
				p.t.Fatalf("%v: %+v, want %s\n%s", args, row, results, progress)
			}
		}
	}
	if seen != len(want) || allOK != (err == nil) || allOK == wantsFailure {
		p.t.Fatalf("%v: %v with the rows %+v\n%s", args, err, rows, progress)
	}
}

// release writes the shop's files, with one node for all regions but the failing one, and returns the flags that read them.
func (p *platform) release(node, failingNode string) []string {
	values := ""
	for _, region := range p.regions {
		address := node
		if region == failingRegion {
			address = failingNode
		}
		values += fmt.Sprintf("%s: {NODE: %q}\n", region, address)
	}
	p.write("shop/shop.yaml", `services: [{name: shop, upstream: {nodes: {"${NODE}": 1}}, routes: [{name: orders, uri: /orders}]}]`)
	return []string{p.path("shop"), "--owner", "shop", "--groups", "env=prod", "--values", p.write("regions.yaml", values)}
}

func (p *platform) ship(node, failingNode string) []string {
	return append(append([]string{"sync"}, p.release(node, failingNode)...), "--waves", "1,3", "--undo")
}

// serve waits until the shop of some groups is a backend.
func (p *platform) serve(backend string, groups ...string) {
	p.t.Helper()
	for _, group := range groups {
		if err := eventually(p.t.Context(), ackTimeout, func() error { return p.planes[group].answeredBy(p.t.Context(), shopURL, backend) }); err != nil {
			p.t.Fatalf("%s: %v", group, err)
		}
	}
}

// answer checks, without waiting, the status that some groups give a client at an address. It returns the last response's header.
func (p *platform) answer(want int, from, path string, groups ...string) (header http.Header) {
	p.t.Helper()
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	client := &http.Client{Timeout: ackTimeout, Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	for _, group := range groups {
		req, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, "http://"+p.planes[group].gate.HTTP+path, nil)
		if err != nil {
			p.t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			p.t.Fatalf("%s: %v", group, err)
		}
		_ = resp.Body.Close()
		header = resp.Header
		if resp.StatusCode != want {
			p.t.Fatalf("%s answers %s from %s with %d, want %d", group, path, from, resp.StatusCode, want)
		}
	}
	return header
}

// loadRegions sends each region's present data plane ten requests a second until the test ends, for the gates.
func (p *platform) loadRegions(regions ...string) {
	if len(regions) == 0 {
		regions = p.regions
	}
	ctx, stop := context.WithCancel(p.t.Context())
	var clients sync.WaitGroup
	p.t.Cleanup(func() { stop(); clients.Wait() })
	for _, region := range regions {
		target := p.planes[region]
		clients.Go(func() {
			for ctx.Err() == nil {
				_, _, _ = target.get(ctx, shopURL) // the gates judge the outcome
				sleep.For(ctx, trialInterval)
			}
		})
	}
}

func (p *platform) shipFirstRelease(node string) {
	p.expect(map[string]string{"region-01": "done", remoteRegion: "done"}, p.ship(node, node)...)
	p.serve("old", p.regions...)
}

func (p *platform) shipToAFailingRegion(node string) {
	closed := loopback(planePorts(p.t)[0])
	p.expect(map[string]string{
		"region-01": "undone", "region-02": "aborted|undone", failingRegion: "reverted", "region-04": "aborted|undone", "region-05": "skipped", remoteRegion: "skipped",
	}, p.ship(node, closed)...)
	p.serve("old", p.regions...)
}

func (p *platform) banAnAddress() {
	ban := p.write("policy/ban.yaml", "global_rules: {ip-restriction: {blacklist: [127.0.0.66]}}")
	p.expect(map[string]string{"region-01": "done", remoteRegion: "stored", privateTenant: "done", fullTenant: "done", busyTenant: "done"},
		"apply", ban, "--owner", "platform", "-A", "--urgent")
	online := append(p.regions[:regionCount-1:regionCount-1], p.tenants...)
	p.answer(http.StatusForbidden, "127.0.0.66", "/orders", online...)
	p.answer(http.StatusOK, "127.0.0.1", "/orders", online...)
	p.answer(http.StatusForbidden, "127.0.0.7", "/orders", privateTenant)
	if p.rolloutOf(busyTenant) == 0 {
		p.t.Fatal("the ban ended a tenant's rollout")
	}
}

// rolloutOf returns the id of a group's running rollout; 0 if there is none, or no response.
func (p *platform) rolloutOf(group string) uint64 {
	resp, _ := p.Rollouts.GetRollout(p.t.Context(), &musterv1.GetRolloutRequest{Group: group})
	if resp.GetRollout().GetEndedRevision() != 0 {
		return 0
	}
	return resp.GetRollout().GetId()
}

// shipThroughALeaderChange kills the command in its first wave, and the leader in the second wave of the next run.
func (p *platform) shipThroughALeaderChange(node string) {
	args := p.ship(node, node)
	var background sync.WaitGroup
	ctx, kill := context.WithCancel(p.t.Context())
	defer kill()
	background.Go(func() { _, _ = p.CLI(ctx, "", args...) }) // it is killed
	testwait.Until(p.t, "the first wave", func() bool { return p.rolloutOf("region-01") != 0 })
	kill()
	background.Wait()

	var leader *control.Member
	peers, err := p.Peers.ListPeers(p.t.Context(), &musterv1.ListPeersRequest{})
	for _, m := range p.cluster.Members {
		for _, peer := range peers.GetPeers() {
			if peer.GetLeader() && peer.GetId() == m.ID {
				leader = m
			}
		}
	}
	if leader == nil {
		p.t.Fatalf("no leader: %v %v", peers, err)
	}
	ctx, stop := context.WithCancel(p.t.Context())
	defer background.Wait()
	defer stop()
	background.Go(func() {
		for ctx.Err() == nil && p.rolloutOf(failingRegion) == 0 {
			sleep.For(ctx, trialInterval)
		}
		leader.Kill()
	})
	p.expect(map[string]string{"region-01": "done|unchanged", failingRegion: "done", "region-11": "done", remoteRegion: "refused"}, args...)
	background.Wait()
	p.serve("next", p.regions[:regionCount-1]...)

	if err := leader.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.startRemoteRegion()
	p.serve("old", remoteRegion)
	p.answer(http.StatusForbidden, "127.0.0.66", "/orders", remoteRegion)
	p.loadRegions(remoteRegion)
	p.must("", "wait", "-A", "--timeout", "2m")
	p.expect(map[string]string{"region-01": "unchanged", remoteRegion: "done"}, args...)
	p.serve("next", p.regions...)
}

func (p *platform) enforceAndRotate() {
	p.write("policy/trace.yaml", "global_rules: {request-id: {}}")
	enforce := []string{"sync", p.path("policy"), "--owner", "platform", "--groups", "env=tenant", "--keep-going"}
	for _, generation := range []string{"first", "second"} {
		pair := testcert.New(p.t, 90*24*time.Hour, generation, "*.example.com")
		p.write("policy/ssl.yaml", fmt.Sprintf("ssls: [{id: wildcard, snis: ['*.example.com'], cert: %q, key: %q}]", pair.Cert, pair.Key))
		p.expect(map[string]string{fullTenant: "done", busyTenant: "done", "tenant-30": "done"}, enforce...)
		for _, tenant := range p.tenants {
			dialer := &tls.Dialer{Config: &tls.Config{ServerName: "a.example.com", InsecureSkipVerify: true}} //nolint:gosec // the name is compared below
			conn, err := dialer.DialContext(p.t.Context(), "tcp", p.planes[tenant].gate.HTTPS)
			if err != nil {
				p.t.Fatalf("%s: %v", tenant, err)
			}
			if got := conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Subject.CommonName; got != generation {
				p.t.Errorf("%s serves the %s certificate, want the %s", tenant, got, generation)
			}
			_ = conn.Close()
		}
	}

	key := strings.TrimSpace(p.must("", "api-key", "create", "tenant", "--role", "editor", "--group", "tenant-30"))
	p.must("", "sync", p.path("tenant.yaml"), "-g", "tenant-30", "--yes", "--wait", "--api-key-file", p.write("tenant.key", key))
	p.must("groups: [{id: newcomer, labels: {env: tenant}}]", "group", "apply", "-")
	p.planes["newcomer"] = p.startGateway(p.t, "newcomer")
	p.must("", "sync", p.path("tenant.yaml"), "-g", "newcomer", "--yes")
	p.must("", "wait", "-g", "newcomer", "--min-data-planes", "1")
	for _, tenant := range []string{"tenant-30", "newcomer"} {
		p.answer(http.StatusForbidden, "127.0.0.66", "/orders", tenant)
		if p.answer(http.StatusOK, "127.0.0.1", "/orders", tenant).Get("X-Request-Id") == "" {
			p.t.Errorf("%s lacks the policy", tenant)
		}
	}
}

func (p *platform) revokeAConsumer() {
	p.answer(http.StatusOK, "127.0.0.1", "/partners?apikey=leaked", p.tenants...)
	p.expect(map[string]string{"region-01": "absent", busyTenant: "done", "tenant-30": "done"}, "delete", "consumer/acme", "-A", "--yes")
	p.answer(http.StatusUnauthorized, "127.0.0.1", "/partners?apikey=leaked", p.tenants...)
}

// findAndRevertDrift undoes a change by hand in one region, and keeps the ban that came after it.
func (p *platform) findAndRevertDrift(node string) {
	const region = "region-07"
	drifted := fmt.Sprintf("services: [{name: shop, plugins: {cors: {}}, upstream: {nodes: {%q: 1}}}]", node)
	revision, err := p.commitBy(p.t.Context(), drifted, "apply", "-", "--owner", "shop", "-g", region, "--rollout", "none")
	if err != nil {
		p.t.Fatal(err)
	}
	ban := p.write("policy/ban.yaml", "global_rules: {ip-restriction: {blacklist: [127.0.0.66, 127.0.0.67]}}")
	p.expect(map[string]string{region: "done"}, "apply", ban, "--owner", "platform", "-A", "--urgent")
	variants := map[string]int{}
	for line := range strings.Lines(p.must("", "get", "service/shop", "-A")) {
		if cells := strings.Fields(line); len(cells) > 3 && cells[1] == "service/shop" {
			variants[cells[3]]++
		}
	}
	if variants["A"] != regionCount-1 || variants["B"] != 1 {
		p.t.Errorf("variants: %v", variants)
	}
	diff := []string{"diff", p.path("shop"), "--owner", "shop", "--groups", "env=prod", "--values", p.path("regions.yaml")}
	if out, err := p.CLI(p.t.Context(), "", diff...); err == nil || !strings.Contains(out, "Group "+region) {
		p.t.Errorf("the diff misses the drift: %v\n%s", err, out)
	}
	p.must("", "revert", fmt.Sprintf("r%d", revision), "-g", region, "--owner", "shop", "--yes", "--wait")
	p.must("", diff...)
	p.serve("next", region)
	p.answer(http.StatusForbidden, "127.0.0.67", "/orders", region)
}
