package publish

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// memoryStore is the state machine without a log.
type memoryStore struct {
	mu    sync.Mutex
	st    *state.State
	ready error
	watch chan struct{}
}

func (m *memoryStore) State() *state.State              { m.mu.Lock(); defer m.mu.Unlock(); return m.st }
func (m *memoryStore) Ready() error                     { m.mu.Lock(); defer m.mu.Unlock(); return m.ready }
func (m *memoryStore) Watch() (<-chan struct{}, func()) { return m.watch, func() {} }

func (m *memoryStore) set(change func(*memoryStore)) {
	m.mu.Lock()
	change(m)
	m.mu.Unlock()
	select {
	case m.watch <- struct{}{}:
	default:
	}
}

// harness is a publisher over a memoryStore. It records the calls to the fleet.
type harness struct {
	t        *testing.T
	store    *memoryStore
	pub      *Publisher
	registry *prometheus.Registry

	mu        sync.Mutex
	published []fleet.Version
	dropped   []string
}

func (p *harness) Published(_ string, v fleet.Version) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.published = append(p.published, v)
}

func (*harness) Created(string, time.Time) {}

func (p *harness) Dropped(g string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropped = append(p.dropped, g)
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	p := &harness{
		t: t, registry: prometheus.NewRegistry(),
		store: &memoryStore{st: state.New(), ready: errors.New("not yet"), watch: make(chan struct{}, 1)},
	}
	p.pub = New(Config{Store: p.store, Fleet: p, Metrics: p.registry, Logger: slog.New(slog.DiscardHandler), Now: time.Now})
	return p
}

// run publishes until the test ends.
func (p *harness) run() {
	p.t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(p.t.Context()))
	done := make(chan error, 1)
	go func() { done <- p.pub.Run(ctx) }()
	p.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			p.t.Error(err)
		}
	})
}

func (p *harness) ready() {
	p.store.set(func(m *memoryStore) { m.ready = nil })
	testwait.Until(p.t, "the publisher is ready", p.pub.Ready)
}

// apply applies commands and wakes the publisher once.
func (p *harness) apply(cmds ...*musterv1.Command) {
	p.t.Helper()
	var failed error
	p.store.set(func(m *memoryStore) {
		for _, cmd := range cmds {
			cmd.Author, cmd.Time = "ann", timestamppb.New(time.Unix(1, 0))
			next, res := m.st.Apply(cmd)
			failed = errors.Join(failed, res.Err)
			m.st = next
		}
	})
	if failed != nil {
		p.t.Fatal(failed)
	}
}

// snap waits for the group's snapshot of a version.
func (p *harness) snap(group string, epoch, revision uint64) *snapshot.Snapshot {
	p.t.Helper()
	var found *snapshot.Snapshot
	testwait.Until(p.t, fmt.Sprintf("%s is published at %d.%d", group, epoch, revision), func() bool {
		feed, err := p.pub.hub.Subscribe(group, nil, func() {}) // the hub is the last to receive a snapshot
		if err != nil {
			return false
		}
		defer feed.Close()
		found = feed.Current()
		return found != nil && found.Version() == wire.Version{Epoch: epoch, Revision: revision}
	})
	return found
}

func clusters(s *snapshot.Snapshot) string {
	var names []string
	for r := range s.Set(wire.ClusterType, snapshot.View{Client: compile.ViewDelta}).All() {
		names = append(names, r.Name)
	}
	return strings.Join(names, " ")
}

func createGroup(id string, limit uint32) *musterv1.Command {
	g := &musterv1.Group{Id: id, HistoryLimit: limit, Level: state.GroupLevel, UpgradedTo: uint32(release.Current)}
	return &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: g}}
}

func deleteGroup(id string) *musterv1.Command {
	return &musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: id, Force: true}}}
}

func commit(group string, changes ...*musterv1.Change) *musterv1.Command {
	return &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: group, Changes: changes}}}
}

func raiseEpoch() *musterv1.Command {
	return &musterv1.Command{Command: &musterv1.Command_RaiseEpoch{RaiseEpoch: &musterv1.RaiseEpochCommand{}}}
}

func put(r *musterv1.Resource) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
}

func del(kind musterv1.Kind, id string) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: kind, Id: id}}}
}

func serviceOf(id string, port int32) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
		Id: id, Name: id, Hosts: []string{id + ".example.com"},
		Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: port}}},
	}}}
}

func routeOf(id, service string, uris ...string) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: id, Name: id, ServiceId: service, Uris: uris}}}
}

// resource finds a resource of the current publication.
func (pg *proxylessGroup) resource(typeURL, name string) (*snapshot.Resource, bool) {
	current := pg.current.Load()
	if current == nil {
		return nil, false
	}
	return current.snap.Set(typeURL, snapshot.View{Client: compile.ViewGRPC}).Get(name)
}
