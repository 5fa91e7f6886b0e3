//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
)

// upgradedGroup is the group of the data planes. The type restarted expects this name.
const upgradedGroup = "shop"

// upgradeSite is three servers with their own CA, a relay, a gateway at the servers, and an agent with Envoy at the relay.
// Clients send requests to both data planes, and a pipeline writes with the previous release's command line.
type upgradeSite struct {
	*deployment
	previous     string
	servers      []*program
	relay, agent *program
	gateway      *restarted
	// planes are the gateway and then the agent's Envoy.
	planes [2]*probedPlane
	// stop ends the requests and the writes.
	stop  func()
	steps int

	// writing is held during a write, because concurrent ones would conflict. It guards acknowledged.
	writing sync.Mutex
	// acknowledged are the usernames of the consumers whose writes succeeded.
	acknowledged []string
}

// keptSlashes is the remedy that every group with routes needs.
const keptSlashes = "settings: {keep_escaped_slashes: true}"

// installPrevious starts a site of the previous release. groupFlags are for the creation of upgradedGroup.
func installPrevious(t *testing.T, groupFlags ...string) *upgradeSite {
	t.Helper()
	testmode.NeedLinux(t, "/proc")
	d := &deployment{t: t, dir: t.TempDir()}
	u := &upgradeSite{deployment: d, previous: previousRelease(t)}
	u.servers = d.startServers(u.previous)
	d.run("", append([]string{"group", "create", upgradedGroup}, groupFlags...)...)
	d.run(fmt.Sprintf(guardedShop, portOf(startBackend(t, "a").Addr())), "apply", "-g", upgradedGroup, "-f", "-")
	if len(groupFlags) == 0 { // a lower level lacks the setting
		d.run(keptSlashes, "apply", "-g", upgradedGroup, "-f", "-")
	}

	relayAddr, envoyAddr := d.addr(), d.addr()
	u.relay = d.start(u.previous, "relay", "relay", "--relay-id", "relay", "--xds-addr", relayAddr, "--shutdown-grace", "1s",
		"--data-dir", d.path("relay"), "--join-token", d.token("relay"))
	u.gateway = &restarted{deployment: d, http: d.addr(), https: d.addr(), ops: d.addr(), joinToken: d.token("data-plane", "-g", upgradedGroup)}
	u.gateway.launchProgram(u.previous, nil)
	d.await("the relay connects", func() error {
		out, err := d.poll("dp", "status", "-g", upgradedGroup)
		return errors.Join(err, unless(strings.Contains(out, "CONNECTED"), out))
	})
	u.agent = d.start(u.previous, "agent", "agent", "--node-id", "envoy", "--data-dir", d.path("agent"), "--xds-addr", d.addr(), "--servers", relayAddr,
		"--envoy", envoys[0].Path, "--http-addr", envoyAddr, "--https-addr", d.addr(), "--admin-port", "0", "--shutdown-delay", "0s",
		"--join-token", d.token("data-plane", "-g", upgradedGroup), "--", "--concurrency", "1")
	t.Cleanup(func() { _ = u.agent.Stop() }) // so that it stops its Envoy
	u.planes = [...]*probedPlane{d.probed("the gateway", u.gateway.http), d.probed("Envoy", envoyAddr)}
	for _, p := range u.planes {
		d.await(p.name+" serves", p.serves)
	}
	u.startLoad()
	return u
}

func (u *upgradeSite) startLoad() {
	ctx, cancel := context.WithCancel(u.t.Context())
	var running sync.WaitGroup
	u.stop = func() { cancel(); running.Wait() }
	u.t.Cleanup(u.stop)
	for _, p := range u.planes {
		for _, client := range p.clients {
			running.Go(func() { p.probe(ctx, u.t, client) })
		}
	}
	running.Go(func() {
		for i := 0; sleep.For(ctx, writeInterval); i++ {
			u.write(ctx, fmt.Sprintf("written-%d-", i))
		}
	})
}

// write adds a consumer and changes a route.
func (u *upgradeSite) write(ctx context.Context, username string) {
	u.writing.Lock()
	defer u.writing.Unlock()
	file := fmt.Sprintf("consumers: [{username: %[1]s, plugins: {key-auth: {key: %[1]s}}}]\nroutes: [{id: churn, service_id: shop, uri: /%[1]s}]", username)
	if _, err := u.api.CLI(ctx, file, "apply", "-g", upgradedGroup, "-f", "-"); err == nil {
		u.acknowledged = append(u.acknowledged, username)
	} else if ctx.Err() == nil {
		u.t.Logf("a write was not acknowledged: %v", err)
	}
}

func (u *upgradeSite) writes() int {
	u.writing.Lock()
	defer u.writing.Unlock()
	return len(u.acknowledged)
}

func (u *upgradeSite) awaitWrite() {
	u.t.Helper()
	before := u.writes()
	u.await("a write is acknowledged", func() error { return unless(u.writes() > before, "there is none") })
}

// lead makes a server the leader.
func (u *upgradeSite) lead(server *program) {
	u.t.Helper()
	type peer struct {
		ID     string
		Leader bool
	}
	u.await(server.name+" leads", func() error {
		var peers []peer
		out, err := u.poll("cluster", "peers", "-o", "json")
		if json.Unmarshal([]byte(out), &peers) == nil && slices.Contains(peers, peer{server.name, true}) {
			return nil
		}
		_, transferErr := u.poll("cluster", "transfer-leader", server.name)
		return errors.Join(errors.New(out), err, transferErr)
	})
}

// replaceServers gives one server after the other a binary. The writes between two steps go through the leader.
func (u *upgradeSite) replaceServers(binary string, leader *program) {
	u.t.Helper()
	u.lead(leader)
	for _, server := range u.servers {
		u.replace(server, binary)
		u.await("the servers are ready", u.serversReady)
		u.lead(leader)
		u.settle(server.name)
	}
}

// replaceOthers gives the relay and then the data planes the new binary, or in the opposite order the previous one.
func (u *upgradeSite) replaceOthers(binary string) {
	u.t.Helper()
	steps := []func(binary string){u.replaceRelay, u.reloadGateway, u.replaceAgent}
	if binary == u.previous {
		slices.Reverse(steps)
	}
	for _, step := range steps {
		step(binary)
	}
}

func (u *upgradeSite) replaceRelay(binary string) {
	u.replace(u.relay, binary)
	u.settle("the relay")
}

func (u *upgradeSite) reloadGateway(binary string) {
	u.gateway.install(binary)
	u.gateway.awaitExit(u.gateway.restart())
	u.settle("the gateway")
}

// replaceAgent is the only step during which requests may fail, because the agent restarts its Envoy.
func (u *upgradeSite) replaceAgent(binary string) {
	p := u.planes[1]
	p.restarts.Add(1)
	u.replace(u.agent, binary)
	u.await("Envoy serves", p.serves)
	p.restarts.Add(1)
	u.settle("the agent")
}

// settle checks after a step that writes go on, that a new guard takes effect on new and open connections, and that the servers agree.
func (u *upgradeSite) settle(step string) {
	u.t.Helper()
	u.steps++
	u.await("the servers are ready after "+step, u.serversReady)
	u.awaitWrite()
	guarded := shopProbe{path: fmt.Sprint("/after/", u.steps), want: http.StatusUnauthorized}
	route := fmt.Sprintf("routes: [{id: after-%d, service_id: shop, uri: %s, plugins: {hmac-auth: {hide_credentials: true}}}]", u.steps, guarded.path)
	u.writing.Lock()
	_, err := u.currentCLI().CLI(u.t.Context(), route, "apply", "-g", upgradedGroup, "-f", "-")
	u.writing.Unlock()
	u.check(err)
	for _, p := range u.planes {
		for _, client := range p.clients {
			u.await("a new guard reaches "+p.name+" after "+step, func() error { return guarded.send(client, p.addr) })
		}
	}
	u.compareStates()
	u.t.Logf("%s: done after %d writes", step, u.writes())
}

// compareStates pauses the writes until all servers have the same state, with every acknowledged write, and returns that state.
// Servers of different builds do not compare their states, so the test reads the backup that each makes of its own log.
func (u *upgradeSite) compareStates() (agreed *state.State) {
	u.t.Helper()
	u.writing.Lock()
	defer u.writing.Unlock()
	u.await("the servers have the same state", func() error {
		byDigest := map[state.Digest][]string{}
		for i, addr := range u.api.AdminAddrs {
			backup, err := u.poll("backup", "save", "--plaintext", "-", "--stale", "--addr", addr)
			if err != nil {
				return err
			}
			if agreed, err = raftstore.ReadSnapshot(strings.NewReader(backup)); err != nil {
				return err
			}
			digest := new(state.Digester).Of(agreed)
			byDigest[digest] = append(byDigest[digest], u.servers[i].name)
		}
		return unless(len(byDigest) == 1, fmt.Sprint("the digests are ", byDigest))
	})
	for _, addr := range u.api.AdminAddrs {
		u.await(addr+" has applied every acknowledged write", func() error {
			dump, err := u.poll("dump", "-g", upgradedGroup, "--stale", "--addr", addr)
			lost := slices.DeleteFunc(slices.Clone(u.acknowledged), func(name string) bool { return strings.Contains(dump, "username: "+name) })
			return errors.Join(err, unless(len(lost) == 0, fmt.Sprint("it lacks ", lost)))
		})
	}
	return agreed
}

// finish ends the load, checks the data planes' status, and returns the servers' state.
func (u *upgradeSite) finish() *state.State {
	u.t.Helper()
	u.stop()
	u.run("", "wait", "-g", upgradedGroup, "--min-data-planes", "2", "--timeout", stepTimeout.String())
	if _, notes, err := u.api.CLIOutputs(u.t.Context(), "", "dp", "status", "-g", upgradedGroup); err != nil || strings.Contains(notes, "was rejected") {
		u.t.Errorf("dp status fails or lists a rejected data plane: %v\n%s", err, notes)
	}
	u.t.Logf("%d writes; %d requests to the gateway and %d to Envoy", u.writes(), u.planes[0].sent.Load(), u.planes[1].sent.Load())
	return u.compareStates()
}
