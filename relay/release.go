package relay

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/quiet"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/wire"
)

const (
	// releaseChecks is how often within Config.releaseAfter the relay looks at its unlisted groups.
	releaseChecks = 30
	// mostDeleted bounds the groups that wait for their removal from a fallback store that fails.
	mostDeleted = 10_000
)

// releaseGroups lets go of the groups that the upstream does not list and no data plane uses, until ctx ends.
// The time counts only while the relay has a route to a server.
func (r *Relay) releaseGroups(ctx context.Context) error {
	s, attended := r.groups, time.Now()
	leftovers := true // the disk may have files of groups without a subscription
	var failures quiet.Log
	for sleep.For(ctx, r.cfg.releaseAfter/releaseChecks) {
		if r.control.Route().GetCutOff() || !s.mayRelease() {
			attended = time.Now()
			continue
		}
		if absent := s.noteAbsent(); len(absent) > 0 {
			for _, id := range absent {
				s.dismissRelays(id)
			}
			s.save()
		}
		settled := time.Since(attended) >= r.cfg.releaseAfter
		if leftovers = s.releaseUnused(settled) || leftovers; !leftovers || !settled {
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

// noteAbsent returns the unlisted groups that the upstream has begun to refuse. It still serves one that was
// only renamed or labelled differently.
func (s *subscriptions) noteAbsent() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, sub := range s.groups {
		if sub.listed || sub.absent.Load() {
			continue
		}
		refusal := sub.client.Status().LastError
		code := status.Code(refusal)
		if code != codes.NotFound && code != codes.PermissionDenied {
			continue
		}
		sub.absent.Store(true)
		ids = append(ids, id)
		// While a control plane is being rebuilt, new machines need the fallback store.
		if code == codes.NotFound && !relayapi.NeverExisted(refusal) && s.cfg.WriteFallbackStore && len(s.deleted) < mostDeleted {
			s.deleted[id] = sub.lastServed()
		}
		s.wake()
	}
	return ids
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

// inUse reports whether a data plane needs an unlisted group. Below another relay that is so only while changes
// can come. An agent is its data plane's cache, until another group has taken the place. The lock must be held.
func (s *subscriptions) inUse(sub *subscription) bool {
	if s.cfg.Agent && !s.listsAny() {
		return true
	}
	return s.fleet.LiveHere(sub.id) > 0 || !sub.absent.Load() && s.fleet.Live(sub.id) > 0
}

// releaseUnused notes which groups are unused, and with release ends the subscriptions of those that have been
// for long. It reports whether there were any.
func (s *subscriptions) releaseUnused(release bool) bool {
	s.changing.Lock()
	defer s.changing.Unlock()
	unused := s.takeUnused(release)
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
		s.published.Add(1)
	}
	return len(unused) > 0
}

// takeUnused stops the subscriptions to release, and returns them.
func (s *subscriptions) takeUnused(release bool) (unused []*subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, sub := range s.groups {
		switch {
		case sub.listed || s.inUse(sub):
			sub.unusedSince = time.Time{}
		case sub.unusedSince.IsZero():
			sub.unusedSince = time.Now()
		case release && time.Since(sub.unusedSince) >= s.cfg.releaseAfter:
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
	return s.others.Do(func() error {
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
