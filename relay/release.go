package relay

import (
	"context"
	"errors"
	"hash/fnv"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/quiet"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/wire"
)

const (
	// releaseChecks is how often within Config.releaseAfter the relay looks at its unlisted groups.
	releaseChecks = 30
	// mostDeleted bounds the tombstones, and the groups that wait for their removal from a fallback store that fails.
	mostDeleted = 10_000
	// askOneIn is the share of the time in which the relay asks for an unlisted group that is refused.
	askOneIn = 10
)

// tombstone is the hash of a deleted group's id, so that the disk keeps nothing of a tenant that has left.
type tombstone uint64

func tombstoneOf(id string) tombstone {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id)) // never fails
	return tombstone(h.Sum64())
}

// wasDeleted reports whether the relay knows that the group with an id was deleted.
func (s *subscriptions) wasDeleted(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.tombstones, tombstoneOf(id))
}

// releaseGroups lets go of the groups that the upstream does not list and no data plane uses, until ctx ends.
// The time counts only while the relay has a route to a server.
func (r *Relay) releaseGroups(ctx context.Context) error {
	s, attended, saved := r.groups, time.Now(), time.Now()
	interval := r.cfg.releaseAfter / releaseChecks
	leftovers := true // the disk may have files of groups without a subscription
	var failures quiet.Log
	for sleep.For(ctx, interval) {
		if r.control.Route().GetCutOff() || !s.mayRelease() {
			attended = time.Now()
			continue
		}
		deleted := s.noteRefusals()
		for _, id := range deleted {
			s.dismissRelays(id)
		}
		if len(deleted) > 0 || time.Since(saved) >= time.Hour { // for listGroup.UnusedHours
			s.save()
			saved = time.Now()
		}
		settled := time.Since(attended) >= r.cfg.releaseAfter
		if leftovers = s.releaseUnused(interval) || leftovers; !leftovers || !settled {
			continue
		}
		err := s.removeLeftovers()
		if leftovers = err != nil; leftovers {
			failures.Warn(s.log, "cannot remove the files of former groups, retrying", "error", err)
		}
	}
	return nil
}

// mayRelease reports whether a complete list of groups has come.
func (s *subscriptions) mayRelease() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kind.state == upstreamMuster
}

// listsAny reports whether the upstream lists a group. The lock must be held.
func (s *subscriptions) listsAny() bool {
	for _, sub := range s.groups {
		if sub.listed {
			return true
		}
	}
	return false
}

// answered notes why an upstream did not open a stream. Servers keep no record of a group that was deleted
// without a revision, and there is nothing to lose of one.
func (s *subscription) answered(err error) {
	code, served := status.Code(err), s.served.Load()
	switch {
	case relayapi.Deleted(err), code == codes.NotFound && served != nil && served.Revision == 0:
		s.sawDeletion.Store(true)
	case code == codes.NotFound, code == codes.PermissionDenied:
		s.sawRefusal.Store(true)
	}
}

// requestsPaused reports whether the relay must not request the group now. A refused group is requested in one
// of every askOneIn intervals, which must be long enough to try every upstream.
func (s *subscription) requestsPaused(interval time.Duration) bool {
	at := s.refusedAt.Load()
	return s.deleted.Load() || (at != nil && time.Since(*at)/interval%askOneIn != 0)
}

// noteRefusals acts on the answers for unlisted groups, and returns those that have turned out to be deleted.
func (s *subscriptions) noteRefusals() (deleted []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, sub := range s.groups {
		refusal, deletion := sub.sawRefusal.Swap(false), sub.sawDeletion.Swap(false)
		switch {
		case sub.listed || sub.deleted.Load():
		case deletion:
			sub.deleted.Store(true)
			deleted = append(deleted, id)
			s.tombstones = append(s.tombstones[max(0, len(s.tombstones)+1-mostDeleted):], tombstoneOf(id))
			if s.cfg.WriteFallbackStore && len(s.deleted) < mostDeleted {
				s.deleted[id] = sub.lastServed()
			}
			s.wake()
		case sub.client.Status().Server != "":
			sub.refusedAt.Store(nil)
		case refusal:
			sub.refusedAt.CompareAndSwap(nil, new(time.Now()))
		}
	}
	return deleted
}

// lastServed returns the highest version of either set of resources. The lock must be held.
func (s *subscription) lastServed() (last wire.Version) {
	if v := s.served.Load(); v != nil {
		last = *v
	}
	if s.grpc != nil {
		last = last.Max(s.grpc.lastServed())
	}
	return last
}

// inUse reports whether a data plane needs an unlisted group. Below another relay that is so only until it
// is deleted. An agent is its data plane's cache, until another group has taken the place. The lock must be held.
func (s *subscriptions) inUse(sub *subscription) bool {
	if s.cfg.Agent && !s.listsAny() {
		return true
	}
	return s.fleet.LiveHere(sub.id) > 0 || (!sub.deleted.Load() && s.fleet.Live(sub.id) > 0)
}

// releaseUnused adds to the time for which groups are unused, and ends the subscriptions of those that have been
// for long. It reports whether there were any.
func (s *subscriptions) releaseUnused(passed time.Duration) bool {
	s.changing.Lock()
	defer s.changing.Unlock()
	unused := s.takeUnused(passed)
	for _, sub := range unused {
		for _, one := range []*subscription{sub, sub.grpc} {
			if one != nil {
				<-one.done
				s.metrics.forget(labelOf(sub.id, one != sub))
			}
		}
		s.hub.Remove(sub.id)
		s.grpcHub.Remove(sub.id)
		s.fleet.Dropped(sub.id)
		s.log.Info("released a group that is neither listed nor used", "carries", sub.id)
	}
	if len(unused) > 0 {
		s.published.requireWhole()
	}
	return len(unused) > 0
}

// takeUnused stops the subscriptions to release, and returns them.
func (s *subscriptions) takeUnused(passed time.Duration) (unused []*subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, sub := range s.groups {
		keep := s.cfg.keepUnlisted
		if sub.deleted.Load() {
			keep = s.cfg.releaseAfter
		}
		switch sub.unused += passed; {
		case sub.listed || s.inUse(sub):
			sub.unused = 0
		case sub.unused > keep:
			sub.stop()
			if sub.grpc != nil {
				sub.grpc.stop()
			}
			delete(s.groups, id)
			s.saved = slices.DeleteFunc(s.saved, func(g listGroup) bool { return g.ID == id })
			unused = append(unused, sub)
			s.wake()
		}
	}
	return unused
}

// removeLeftovers removes the files of all groups without a subscription, also those of earlier starts.
func (s *subscriptions) removeLeftovers() error {
	s.mu.Lock()
	// Settings that select no group at all may be a mistake, so the groups of other settings stay.
	selects := s.listsAny()
	s.saved = slices.DeleteFunc(s.saved, func(g listGroup) bool { return selects || s.wants(g.message()) })
	s.mu.Unlock()
	s.save()
	return s.others.Within(disk.AtStart, func() error {
		s.mu.Lock()
		keep := slices.Collect(maps.Keys(s.groups))
		for _, g := range s.saved {
			keep = append(keep, g.ID)
		}
		s.mu.Unlock()
		return errors.Join(dataplane.PruneCache(filepath.Join(s.cfg.DataDir, groupsDir), keep), dataplane.PruneCache(filepath.Join(s.cfg.DataDir, grpcDir), keep))
	})
}

// cleanStore removes the deleted groups that the relay has released from the fallback store, until ctx ends.
func (s *subscriptions) cleanStore(ctx context.Context) error {
	if s.cfg.FallbackStore == nil || !s.cfg.WriteFallbackStore {
		return nil
	}
	var failures quiet.Log
	for sleep.For(ctx, s.cfg.releaseAfter/6) {
		released := s.releasedAndDeleted()
		if len(released) == 0 {
			continue
		}
		if err := s.cfg.FallbackStore.RemoveGroups(ctx, released); err != nil {
			failures.Warn(s.log, "cannot remove deleted groups from the fallback store, retrying", "error", err)
			sleep.For(ctx, s.cfg.releaseAfter)
			continue
		}
		s.mu.Lock()
		maps.DeleteFunc(s.deleted, func(id string, v wire.Version) bool { last, ok := released[id]; return ok && last == v })
		s.mu.Unlock()
		s.save()
	}
	return nil
}

// releasedAndDeleted returns the deleted groups that have neither a subscription nor files.
func (s *subscriptions) releasedAndDeleted() map[string]wire.Version {
	s.changing.Lock() // until their writers have ended
	defer s.changing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	released := maps.Clone(s.deleted)
	maps.DeleteFunc(released, func(id string, _ wire.Version) bool {
		return s.groups[id] != nil || slices.ContainsFunc(s.saved, func(g listGroup) bool { return g.ID == id })
	})
	return released
}
