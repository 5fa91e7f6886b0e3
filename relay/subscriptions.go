package relay

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/wire"
)

// Below these directories of the data directory the clients keep their groups: at a muster
// upstream, there for gRPC's own xDS clients, and at a generic one.
const groupsDir, grpcDir, genericDir = "groups", "grpc", "foreign"

// subscriptions are the groups that the relay follows and serves. The upstream's list of groups
// decides which there are; until it comes, the disk and the fallback store do.
type subscriptions struct {
	*subscriber
	log *slog.Logger
	// reconnect asks the data planes of a group to connect again.
	reconnect func(group string)
	// dismissRelays ends the streams of the relays below for a group.
	dismissRelays func(group string)
	// unreachable is closed when every upstream has failed after the start.
	unreachable chan struct{}

	// file is the list of groups on disk, and others the files of groups without a subscription. Neither is used
	// with mu held: readers of the groups must not wait for a disk.
	file, others *disk.Files
	// changing is held while subscriptions end, so that none begins for their groups. It is locked before mu.
	changing sync.Mutex

	mu      sync.Mutex
	groups  map[string]*subscription // by id
	kind    upstreamKind
	listErr error // why no upstream has listed the groups
	// saved is the list on disk as it was at the start.
	saved []listGroup
	// pending are the upstream's pending groups.
	pending []*musterv1.RelayedGroup
	// deleted has the last versions of the deleted groups that the fallback store may still have.
	deleted map[string]wire.Version
	// tombstones are the deleted groups, oldest first, for restarts and for relays below that were away.
	tombstones []tombstone
	watchers   map[chan struct{}]struct{}
}

func newSubscriptions(s *subscriber) *subscriptions {
	return &subscriptions{
		subscriber: s, log: s.cfg.Logger, file: s.disk.Files(), others: s.disk.Files(), deleted: map[string]wire.Version{},
		unreachable: make(chan struct{}), groups: map[string]*subscription{}, watchers: map[chan struct{}]struct{}{},
	}
}

// list applies the list of groups of a muster upstream. It is complete unless that upstream is cut
// off itself. Groups that are no longer listed stay until releaseGroups ends them.
func (s *subscriptions) list(groups []*musterv1.RelayedGroup, complete bool) {
	if s.isGeneric() && !complete {
		return // an incomplete list does not replace what a generic upstream has sent
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	if !s.leaveGeneric(groups) {
		return
	}
	for _, id := range s.merge(groups, complete) {
		s.reconnect(id) // as at a server, who names the group gets the one that has the name now
	}
	s.save()
}

// notePending records the groups that have taken the id of a deleted one and are not served yet.
func (s *subscriptions) notePending(groups []*musterv1.RelayedGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = groups
	for _, g := range groups {
		if sub := s.groups[g.GetId()]; sub != nil {
			sub.newest = g.GetCreatedAt().AsTime()
		}
	}
}

// merge returns the groups that are gone and whose id or name another group has taken.
func (s *subscriptions) merge(groups []*musterv1.RelayedGroup, complete bool) (replaced []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	ids := map[string]bool{}
	for _, g := range groups {
		s.add(g, true)
		ids[g.GetId()] = true
	}
	if !complete {
		return nil
	}
	s.kind.listed()
	for id, sub := range s.groups {
		if sub.listed && !ids[id] {
			sub.listed = false
			s.log.Info("the upstream no longer lists a group; the relay serves it while data planes use it", "carries", id)
		}
		if !sub.listed && !sub.replaced && slices.ContainsFunc(groups, func(g *musterv1.RelayedGroup) bool {
			return g.GetName() == id || g.GetName() == sub.group.GetName()
		}) {
			sub.replaced = true
			replaced = append(replaced, id)
		}
	}
	s.warnMissing()
	return replaced
}

// warnMissing logs which of the configured groups the upstream does not list. The lock must be held.
func (s *subscriptions) warnMissing() {
	for _, word := range s.missing() {
		s.log.Warn("the upstream has no such group, or this relay's certificate does not allow it", "carries", word)
	}
	if len(s.cfg.Groups) == 0 && len(s.groups) == 0 {
		s.log.Warn("the upstream has no group that matches the selector", "selector", s.cfg.Labels)
	}
}

// missing returns the configured groups without a subscription. The lock must be held.
func (s *subscriptions) missing() []string {
	return slices.DeleteFunc(slices.Clone(s.cfg.Groups), func(word string) bool {
		for id, sub := range s.groups {
			if id == word || sub.group.GetName() == word {
				return true
			}
		}
		return false
	})
}

// add subscribes to a group, or updates what is known about it. The lock must be held.
func (s *subscriptions) add(g *musterv1.RelayedGroup, listed bool) {
	sub := s.groups[g.GetId()]
	if sub == nil {
		var err error
		if sub, err = s.subscribe(g, s.protocol(g.GetId(), false), nil, s.kind.known()); err != nil {
			s.log.Error("cannot follow a group", "carries", g.GetId(), "error", err)
			return
		}
		s.groups[g.GetId()] = sub
		sub.deleted.Store(slices.Contains(s.tombstones, tombstoneOf(sub.id)))
	}
	sub.group, sub.listed, sub.replaced = g, listed, sub.replaced && !listed
	if listed {
		if sub.deleted.Swap(false) {
			own := tombstoneOf(sub.id)
			s.tombstones = slices.DeleteFunc(s.tombstones, func(other tombstone) bool { return other == own })
		}
		sub.refusedAt.Store(nil)
		sub.unused = 0
		delete(s.deleted, g.GetId())
	}
	if at := g.GetCreatedAt(); at != nil {
		s.fleet.Created(g.GetId(), at.AsTime())
		sub.newest = at.AsTime()
	}
	if s.cfg.GRPCClients || g.GetGrpcClients() && !s.cfg.Agent { // an agent serves one Envoy
		s.addGRPC(g.GetId())
	}
}

// protocol returns how to follow a group. The lock must be held.
func (s *subscriptions) protocol(id string, grpc bool) protocol {
	if s.kind.generic() {
		return genericProtocol{s.cfg, s.genericAnswered}
	}
	return musterProtocol{s.cfg, grpc, s.fallbackStore(id, grpc)}
}

// wantGRPC subscribes to the resources of a group for gRPC's own xDS clients, once it has such
// clients: most groups have none and need not pay for this.
func (s *subscriptions) wantGRPC(id string) {
	s.mu.Lock()
	added := s.addGRPC(id)
	s.mu.Unlock()
	if added {
		s.save()
	}
}

// addGRPC reports whether it added the subscription. The lock must be held.
func (s *subscriptions) addGRPC(id string) bool {
	sub := s.groups[id]
	if sub == nil || sub.grpc != nil || s.kind.generic() {
		return false
	}
	var err error
	if sub.grpc, err = s.subscribe(sub.group, s.protocol(id, true), sub, s.kind.known()); err != nil {
		s.log.Error("cannot follow a group for gRPC clients", "carries", id, "error", err)
		return false
	}
	s.wake() // relays below follow
	return true
}

// listFailed notes why an upstream did not list the groups. all: every upstream has failed.
func (s *subscriptions) listFailed(err error, all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if all && s.listErr == nil {
		close(s.unreachable)
	}
	if all || s.listErr != nil {
		s.listErr = err
	}
}

// denied is called when every upstream says that it is not muster. The relay then follows the
// configured groups as those of a generic xDS server.
func (s *subscriptions) denied() {
	s.mu.Lock()
	switch {
	case len(s.cfg.Groups) == 0:
		s.log.Error("the upstream is not muster and cannot list groups: list them in the configuration")
	case !s.kind.generic() && len(s.groups) > 0:
		s.log.Error("the upstream was muster and now is not; the relay still serves the groups that it has. To follow the other control plane, remove the data directory and restart")
	default:
		s.kind.denied()
		s.addConfigured()
	}
	s.mu.Unlock()
	s.save()
}

// addConfigured subscribes to the configured groups of a generic upstream. The lock must be held.
func (s *subscriptions) addConfigured() {
	for _, name := range s.missing() {
		s.add(&musterv1.RelayedGroup{Id: name, Name: name}, true)
	}
}

// genericAnswered is called when a generic upstream answers xDS requests.
func (s *subscriptions) genericAnswered() {
	s.mu.Lock()
	s.kind.answered()
	s.mu.Unlock()
	s.save()
}

// leaveGeneric is called when a muster upstream lists its groups. If the upstream was generic until
// now, the relay ends those subscriptions and the streams of their data planes, because the versions
// to come do not compare with theirs. It reports false if a group that is served would be lost.
func (s *subscriptions) leaveGeneric(groups []*musterv1.RelayedGroup) bool {
	ended, ok := s.endGeneric(groups)
	for _, sub := range ended {
		<-sub.done
	}
	if len(ended) > 0 {
		if err := s.disk.Files().Close(func() error { return os.RemoveAll(filepath.Join(s.cfg.DataDir, genericDir)) }); err != nil {
			s.log.Warn("cannot remove the other control plane's configuration from disk", "error", err)
		}
	}
	return ok
}

func (s *subscriptions) endGeneric(groups []*musterv1.RelayedGroup) (ended []*subscription, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.kind.generic() {
		return nil, true
	}
	for word, sub := range s.groups {
		if sub.served.Load() != nil && !slices.ContainsFunc(groups, func(g *musterv1.RelayedGroup) bool { return g.GetId() == word || g.GetName() == word }) {
			s.log.Error("the upstream is muster now, but lacks a group of the control plane before it; the relay still serves the old configuration. To follow muster, remove the data directory and restart", "carries", word)
			return nil, false
		}
	}
	s.log.Warn("the upstream is muster now; the relay subscribes to every group again", "groups", len(s.groups))
	for id, sub := range s.groups {
		sub.stop()
		s.hub.Remove(id) // ends the streams
		ended = append(ended, sub)
	}
	clear(s.groups)
	s.kind = upstreamKind{}
	// The others on the list may be from a start with a muster upstream.
	s.saved = slices.DeleteFunc(s.saved, func(g listGroup) bool { return s.wants(g.message()) })
	return ended, true
}

// wants reports whether the configuration selects a group.
func (s *subscriptions) wants(g *musterv1.RelayedGroup) bool {
	return relayapi.Wanted(g, s.cfg.Groups, s.cfg.Labels)
}

func (s *subscriptions) isGeneric() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kind.generic()
}

// isKnown reports whether the relay knows which groups there are.
func (s *subscriptions) isKnown() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kind.known()
}

// all returns the subscriptions by id.
func (s *subscriptions) all() []*subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]*subscription, 0, len(s.groups))
	for _, sub := range s.groups {
		out = append(out, sub)
	}
	slices.SortFunc(out, func(a, b *subscription) int { return cmp.Compare(a.id, b.id) })
	return out
}

// versions returns what is served of each group.
func (s *subscriptions) versions() []*musterv1.RelayedVersion {
	var out []*musterv1.RelayedVersion
	for _, sub := range s.all() {
		if v := sub.served.Load(); v != nil {
			out = append(out, &musterv1.RelayedVersion{Group: sub.id, Epoch: v.Epoch, Revision: v.Revision})
		}
	}
	return out
}

// dataPlanes counts the data planes that are connected to this relay.
func (s *subscriptions) dataPlanes() (n int) {
	for _, sub := range s.all() {
		n += s.fleet.LiveHere(sub.id)
	}
	return n
}

// errNoGroup: the relay has nothing to serve.
var errNoGroup = errors.New("the upstream has no group for this relay")

// ready returns nil when there is a group, and every one is served. No upstream will send a deleted or refused
// group, so it only has to be loaded from disk. Nor does a group that the upstream withholds count, if the relay serves another.
func (s *subscriptions) ready() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case len(s.groups) > 0:
	case !s.kind.known() && s.listErr != nil:
		return fmt.Errorf("the upstream does not list its groups: %w", s.listErr)
	case !s.kind.known():
		return errUnknownGroups
	default:
		return errNoGroup
	}
	var withheld error
	servesAny := false
	for id, sub := range s.groups {
		missing := sub.served.Load() == nil && !sub.deleted.Load() && sub.refusedAt.Load() == nil
		switch {
		case !sub.cacheLoaded.Load() || (missing && !sub.group.GetWithheld()):
			return fmt.Errorf("group %s is not served yet", id)
		case missing:
			withheld = fmt.Errorf("the servers withhold group %s; muster doctor says why", id)
		case sub.served.Load() != nil:
			servesAny = true
		}
	}
	if servesAny {
		return nil
	}
	return withheld
}

// server returns the upstream to which most groups are connected; empty when none is.
func (s *subscriptions) server() string {
	count := map[string]int{}
	best := ""
	for _, sub := range s.all() {
		if server := sub.client.Status().Server; server != "" {
			if count[server]++; count[server] > count[best] || best == "" {
				best = server
			}
		}
	}
	return best
}
