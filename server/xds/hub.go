package xds

import (
	"sync"
	"sync/atomic"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/snapshot"
)

// Hub keeps each group's newest snapshot and wakes its streams. Create it with NewHub. All
// methods are safe for concurrent use.
type Hub struct {
	mu     sync.Mutex
	groups map[string]*hubGroup
}

type hubGroup struct {
	current atomic.Pointer[snapshot.Snapshot]
	exists  bool // guarded by Hub.mu

	mu    sync.Mutex
	feeds []*hubFeed
}

// NewHub returns a Hub without groups.
func NewHub() *Hub { return &Hub{groups: map[string]*hubGroup{}} }

// Expect adds a group without a snapshot: its data planes get UNAVAILABLE and try again, not
// NOT_FOUND.
func (h *Hub) Expect(group string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.group(group).exists = true
}

// Publish makes a snapshot the newest of its group and wakes the group's streams. Call it
// for one group in the order of the versions.
func (h *Hub) Publish(s *snapshot.Snapshot) {
	h.mu.Lock()
	g := h.group(s.Group())
	g.exists = true
	g.current.Store(s)
	h.mu.Unlock()
	g.wake()
}

// Remove removes a group. Its streams end.
func (h *Hub) Remove(group string) {
	h.mu.Lock()
	g := h.groups[group]
	delete(h.groups, group)
	if g != nil {
		g.exists = false
		g.current.Store(nil)
	}
	h.mu.Unlock()
	if g != nil {
		g.wake()
	}
}

func (h *Hub) group(name string) *hubGroup {
	g := h.groups[name]
	if g == nil {
		g = &hubGroup{}
		h.groups[name] = g
	}
	return g
}

// Subscribe implements Source. It fails with NOT_FOUND for a group that the hub does not have.
func (h *Hub) Subscribe(group string, node *corev3.Node, wake func()) (Feed, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[group]
	if g == nil || !g.exists {
		return nil, status.Errorf(codes.NotFound, "no group %q", group)
	}
	f := &hubFeed{group: g, wake: wake}
	if stageable(node) {
		f.node = node.GetId()
	}
	g.mu.Lock()
	f.at = len(g.feeds)
	g.feeds = append(g.feeds, f)
	g.mu.Unlock()
	return f, nil
}

// Side returns the id of a group's rollout, or 0, and whether a data plane is in its cohort.
func (h *Hub) Side(group, node string) (rollout uint64, candidate bool) {
	return h.Current(group, node).Side()
}

// Current returns a data plane's side of a group's newest snapshot, or nil.
func (h *Hub) Current(group, node string) *snapshot.Snapshot {
	h.mu.Lock()
	g := h.groups[group]
	h.mu.Unlock()
	if g == nil {
		return nil
	}
	return g.current.Load().For(node)
}

func (g *hubGroup) wake() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range g.feeds {
		f.wake()
	}
}

type hubFeed struct {
	group *hubGroup
	wake  func()
	node  string // empty for a relay, which gets both sides of a rollout, and for a data plane that stays on the stable side
	at    int    // in group.feeds, -1 when closed; guarded by group.mu
}

func (f *hubFeed) Current() *snapshot.Snapshot { return f.group.current.Load().For(f.node) }

func (f *hubFeed) Close() {
	g := f.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if f.at < 0 {
		return
	}
	last := len(g.feeds) - 1
	g.feeds[f.at] = g.feeds[last]
	g.feeds[f.at].at = f.at
	g.feeds[last] = nil
	g.feeds = g.feeds[:last]
	f.at = -1
}
