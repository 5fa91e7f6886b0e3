package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// peerNet is the raft ports of some servers.
type peerNet struct {
	mu    sync.Mutex
	at    map[string]*presence
	down  map[string]bool
	calls map[string]int
	state *state.State
	// replacements counts the servers that have taken over each ID.
	replacements map[string]uint64
}

// peerOf is one server's store in a peerNet.
type peerOf struct {
	net *peerNet
	id  string
}

func (p peerOf) ServerID() string { return p.id }

func (p peerOf) Incarnations() map[string]uint64 {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	members := map[string]uint64{}
	for id := range p.net.at {
		members[id] = 1 + p.net.replacements[id]
	}
	return members
}

func (p peerOf) State() *state.State { return cmp.Or(p.net.state, state.New()) }

func (p peerOf) Call(ctx context.Context, id string, message []byte) ([]byte, error) {
	p.net.mu.Lock()
	p.net.calls[id]++
	to, down := p.net.at[id], p.net.down[id]
	p.net.mu.Unlock()
	if to == nil || down {
		return nil, errors.New("out of reach")
	}
	return peerMessages{presence: to}.handle(ctx, message)
}

// turned is a clock that the test sets.
type turned struct {
	mu sync.Mutex
	at time.Time
}

func (c *turned) now() time.Time          { c.mu.Lock(); defer c.mu.Unlock(); return c.at }
func (c *turned) advance(d time.Duration) { c.mu.Lock(); defer c.mu.Unlock(); c.at = c.at.Add(d) }

func newPeers(t *testing.T, ids ...string) (*peerNet, *turned) {
	t.Helper()
	n := &peerNet{at: map[string]*presence{}, down: map[string]bool{}, calls: map[string]int{}}
	c := &turned{at: time.Unix(1000, 0)}
	for _, id := range ids {
		r := fleet.New(fleet.Config{Server: id, Now: c.now})
		r.Published("g", fleet.Version{Epoch: 1, Revision: 1})
		p := newPresence(peerOf{n, id}, r, t.TempDir(), "v-"+id, "admin-"+id, slog.New(slog.DiscardHandler))
		p.now = c.now
		n.at[id] = p
	}
	for _, p := range n.at {
		p.updatePeers()
	}
	return n, c
}

func (n *peerNet) connect(server, node string) {
	r := n.at[server].fleet
	s := &xds.Stream{ID: 1, Group: "g", Node: node, UserAgent: "muster-gateway/1"}
	r.Connected(s)
	r.Subscribed(s, xds.Subscribed{TypeURL: wire.ClusterType, Wildcard: true})
	r.Synced(s, fleet.Version{Epoch: 1, Revision: 1})
}

func TestPresence_Exchange(t *testing.T) {
	n, _ := newPeers(t, "a", "b", "c")
	n.connect("b", "dp-b")
	n.connect("c", "dp-c")
	n.at["a"].Refresh(t.Context())
	if got := n.at["a"].fleet.Live("g"); got != 2 {
		t.Fatalf("a knows %d data planes, want 2", got)
	}
	if v, addr, _ := n.at["a"].peerInfo("b"); v != "v-b" || addr != "admin-b" {
		t.Fatalf("b is %q at %q", v, addr)
	}
	if v, addr, _ := n.at["a"].peerInfo("a"); v != "v-a" || addr != "admin-a" {
		t.Fatalf("a is %q at %q", v, addr)
	}
	if v, _, _ := n.at["a"].peerInfo("nobody"); v != "" {
		t.Fatalf("nobody is %q", v)
	}
}

func TestPresence_RelaysAreBriefBetweenWholeAnswers(t *testing.T) {
	n, c := newPeers(t, "a", "b")
	a, b := n.at["a"], n.at["b"].fleet
	stream, _ := b.RelayJoined("r", "test", "")
	for i, step := range []struct {
		after time.Duration
		brief bool
	}{{0, false}, {presenceUrgent, true}, {presenceUrgent, true}, {presenceInterval, false}} {
		c.advance(step.after)
		revision := uint64(1 + i)
		own := &musterv1.RelayState{Id: "r", Groups: []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: revision}}}
		b.MergeRelayReport(stream, &musterv1.RelayReport{Relays: []*musterv1.RelayState{own}}, func(string, string) bool { return true })
		resp, err := a.request(t.Context(), a.peers["b"])
		a.merge(a.peers["b"], resp, err)
		if got := a.fleet.Relays("g"); resp.GetBrief() != step.brief || len(got) != 1 || got[0].GetServedRevision() != revision {
			t.Errorf("step %d: brief: %t, relays: %v", i, resp.GetBrief(), got)
		}
	}
}

func TestPresence_ReplacementInheritsNothingFromARemovedServer(t *testing.T) {
	n, _ := newPeers(t, "a", "b")
	n.connect("b", "dp-b")
	a := n.at["a"]
	a.Refresh(t.Context())
	n.replacements, n.down["b"] = map[string]uint64{"b": 1}, true
	if a.checkServers(t.Context(), release.Current) == nil {
		t.Error("a server that has never responded counts as current")
	}
	if version, address, _ := a.peerInfo("b"); version != "" || address != "" || a.fleet.Live("g") != 0 {
		t.Errorf("it has version %q, address %q and %d data planes", version, address, a.fleet.Live("g"))
	}
}

func TestPresence_LateResponseOfARemovedServerIsIgnored(t *testing.T) {
	n, _ := newPeers(t, "a", "b")
	n.connect("b", "dp-b")
	a := n.at["a"]
	b := a.peers["b"]
	resp, err := a.request(t.Context(), b)
	delete(n.at, "b")
	a.updatePeers()
	a.merge(b, resp, err)
	if got := a.fleet.Live("g"); got != 0 {
		t.Errorf("%d data planes are connected to a removed server", got)
	}
}

func TestPresence_RefreshSkipsFailingServer(t *testing.T) {
	n, c := newPeers(t, "a", "b", "c")
	n.connect("b", "dp-b")
	n.connect("c", "dp-c")
	a := n.at["a"]
	a.exchange(t.Context(), true)
	n.mu.Lock()
	n.down["b"] = true
	n.mu.Unlock()
	a.Refresh(t.Context())
	calls := n.calls["b"]
	a.Refresh(t.Context())
	if n.calls["b"] != calls {
		t.Fatal("a server that did not answer was asked again by a list")
	}
	// Its data planes count as connected until peerLostAfter.
	if got := a.fleet.Live("g"); got != 2 {
		t.Fatalf("Live = %d right after the server was lost, want 2", got)
	}
	c.advance(peerLostAfter)
	a.exchange(t.Context(), true)
	if got := a.fleet.Live("g"); got != 1 {
		t.Fatalf("Live = %d, want 1", got)
	}
	n.mu.Lock()
	n.down["b"] = false
	n.mu.Unlock()
	a.exchange(t.Context(), true)
	if got := a.fleet.Live("g"); got != 2 {
		t.Fatalf("Live = %d after the server came back, want 2", got)
	}
}

func TestPresence_RemovedServerIsOffline(t *testing.T) {
	n, _ := newPeers(t, "a", "b")
	n.connect("b", "dp-b")
	a := n.at["a"]
	a.Refresh(t.Context())
	n.mu.Lock()
	delete(n.at, "b")
	n.mu.Unlock()
	a.updatePeers()
	if got := a.fleet.Live("g"); got != 0 {
		t.Fatalf("Live = %d, want 0", got)
	}
	if list := a.fleet.List("g", fleet.ListOptions{}); len(list) != 1 || list[0].GetState() != offline {
		t.Fatalf("data planes = %v", list)
	}
}

func TestPresence_IgnoresBrokenFile(t *testing.T) {
	n, _ := newPeers(t, "a")
	a := n.at["a"]
	if err := atomicfile.Write(a.file, []byte("\xff\xff not a message"), 0o600); err != nil {
		t.Fatal(err)
	}
	a.load()
	n.connect("a", "dp")
	a.save()
	again, _ := newPeers(t, "a")
	again.at["a"].file = a.file
	again.at["a"].load()
	if list := again.at["a"].fleet.List("g", fleet.ListOptions{}); len(list) != 1 || list[0].GetId() != "dp" {
		t.Fatalf("data planes = %v", list)
	}
}

func TestPresence_SavesLargeFleetsLessOften(t *testing.T) {
	n, _ := newPeers(t, "a")
	connected := 0
	for _, c := range []struct {
		planes int
		pause  time.Duration
	}{{1, time.Second}, {12_000, 36 * time.Second}} {
		for ; connected < c.planes; connected++ {
			n.connect("a", "dp"+strconv.Itoa(connected))
		}
		if got, _ := n.at["a"].save(); got != c.pause {
			t.Errorf("%d data planes: the next save is in %v at the earliest, want %v", c.planes, got, c.pause)
		}
	}
}

func TestPresence_RepeatsAFailedSave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := newPeers(t, "a")
		a := n.at["a"]
		a.now = time.Now
		if err := os.Mkdir(a.file, 0o700); err != nil { // a file cannot replace a directory
			t.Fatal(err)
		}
		n.connect("a", "dp")
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() { _ = a.run(ctx) })
		synctest.Wait()
		if err := os.Remove(a.file); err != nil {
			t.Fatal(err)
		}
		<-time.After(rememberInterval + time.Second)
		if _, err := os.Stat(a.file); err != nil {
			t.Error(err)
		}
	})
}

// hangs never answers.
type hangs struct{ peerOf }

func (hangs) Call(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// A caller who cancels a list must not make other servers count as failing.
func TestPresence_CanceledCallerDoesNotFailPeer(t *testing.T) {
	n, _ := newPeers(t, "a", "b")
	a := n.at["a"]
	a.store = hangs{peerOf{n, "a"}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	a.Refresh(ctx)
	if a.peers["b"].isFailing() {
		t.Fatal("b counts as out of reach")
	}
}

func TestPresence_RefreshAtAStartingServerFindsTheDataPlanesOfOthers(t *testing.T) {
	n, c := newPeers(t, "a", "b")
	n.connect("b", "dp-b")
	r := fleet.New(fleet.Config{Server: "a", Now: c.now})
	starting := newPresence(peerOf{n, "a"}, r, t.TempDir(), "v", "admin", slog.New(slog.DiscardHandler))
	starting.awaitGroups = func(context.Context) bool {
		r.Published("g", fleet.Version{Epoch: 1, Revision: 1})
		return true
	}
	starting.Refresh(t.Context())
	if got := r.Live("g"); got != 1 {
		t.Fatalf("a knows %d data planes, want 1", got)
	}
}
