package dataplane

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// storeWriter writes the newest state in service to the fallback store, at intervals and in its own
// goroutine, so that a failing store delays nothing. It also restores what disappears from the store.
type storeWriter struct {
	store *FallbackStore
	group string // as configured
	about func() (name string, labels map[string]string)
	types []string
	log   *slog.Logger
	hook  func(FallbackStoreWritten)

	offered atomic.Pointer[offer]
	wake    chan struct{}

	// Used only by run.
	named  map[string]alias // as last written
	former []string         // of those, the names that the group no longer has, the oldest first
	known  verdicts         // of the objects in the store
	claim  claim
	newer  string // the newer object that was logged last
}

// offer is a state to write.
type offer struct {
	state  *State
	cached bool // no upstream has confirmed it
}

func newStoreWriter(cfg *Config) *storeWriter {
	return &storeWriter{
		store: cfg.FallbackStore, group: cfg.Group, about: cfg.About, types: cfg.TypeURLs, log: cfg.Logger,
		hook: cfg.Hooks.fallbackStoreWritten, wake: make(chan struct{}, 1), named: map[string]alias{}, known: verdicts{},
	}
}

// offer submits a whole revision that is in service. It never waits.
func (sw *storeWriter) offer(s *State, cached bool) {
	if sw == nil || s.Manifest() == nil {
		return // without a version it cannot be ordered
	}
	if s.fromRelays() {
		return // the relay has written it already, with the server's signature
	}
	if s.Candidate() {
		return // cached before this data plane became a writer; readers outside the cohort must not get it
	}
	sw.offered.Store(&offer{s, cached})
	select {
	case sw.wake <- struct{}{}:
	default:
	}
}

const (
	// writeSpread is the longest random wait before a write, so that of several relays one
	// writes and the others find its object.
	writeSpread = time.Second
	// writeRetryMax is the longest wait after failures.
	writeRetryMax = 5 * time.Minute
	// formerNames is how many former names of a group lead to it.
	formerNames = 8
)

func (sw *storeWriter) run(ctx context.Context) {
	failures := 0
	recheck := time.NewTimer(0)
	recheck.Stop() // until the first offer
	defer recheck.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-sw.wake:
		case <-recheck.C:
		}
		if !sleep.For(ctx, time.Duration(rand.Int64N(int64(min(writeSpread, sw.store.cfg.Interval/2))+1))) {
			return
		}
		wait := sw.store.cfg.Interval
		o := sw.offered.Load()
		sw.claim.cached = o.cached
		if err := sw.write(ctx, o.state); err != nil {
			if ctx.Err() != nil {
				return
			}
			wait = min(wait<<min(failures, 10), writeRetryMax)
			failures++
			sw.log.Warn("cannot write to the fallback store", "error", err, "failures", failures, "next_try", wait)
			select {
			case sw.wake <- struct{}{}:
			default:
			}
		} else {
			failures = 0
		}
		recheck.Reset(sw.store.cfg.Recheck - rand.N(sw.store.cfg.Recheck/4+1))
		if !sleep.For(ctx, wait) {
			return
		}
	}
}

// write writes one state.
func (sw *storeWriter) write(ctx context.Context, s *State) error {
	started := time.Now()
	id := sw.group
	if m := s.Manifest(); m.GetGroup() != "" {
		id = m.GetGroup()
	}
	done, err := sw.store.write(ctx, id, s, sw.types, sw.known, &sw.claim)
	if err == nil {
		err = sw.writeNames(ctx, id)
	}
	w := FallbackStoreWritten{
		Epoch: s.Epoch(), Revision: s.Revision(), Bytes: done.bytes, There: done.there || done.newer != "",
		Refused: len(done.refused), Took: time.Since(started), Err: err,
	}
	for _, r := range done.refused {
		sw.log.Error("ignoring an invalid object in the fallback store", "object", r.name, "reason", r.reason)
	}
	switch {
	case err != nil:
	case done.differs:
		sw.log.Warn("not written to the fallback store, which has other content of this version; do its writers follow servers of different releases, or have different keys?",
			"epoch", w.Epoch, "revision", w.Revision)
	case done.newer != "" && done.newer == sw.newer:
	case done.newer != "":
		sw.newer = done.newer
		sw.log.Warn("not written to the fallback store, which has a newer version; if the control plane was rebuilt, raise its epoch or remove the objects",
			"epoch", w.Epoch, "revision", w.Revision, "newer", done.newer)
	case !done.there:
		sw.log.Info("configuration written to the fallback store", "epoch", w.Epoch, "revision", w.Revision, "bytes", w.Bytes, "took", w.Took)
	}
	sw.hook(w)
	return err
}

// writeNames writes the aliases that lead to the group's id, if they have changed or the store has
// lost them.
func (sw *storeWriter) writeNames(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, sw.store.cfg.Timeout)
	defer cancel()
	names := map[string]alias{}
	if sw.group != id {
		names[sw.group] = alias{ID: id}
	}
	if sw.about != nil {
		if name, labels := sw.about(); name != "" {
			names[name] = alias{ID: id, Group: true, Labels: labels}
		}
	}
	sw.former = slices.DeleteFunc(sw.former, func(word string) bool { return names[word].ID != "" })
	for word := range sw.named {
		if _, still := names[word]; !still && !slices.Contains(sw.former, word) {
			sw.former = append(sw.former, word)
		}
	}
	for len(sw.former) > formerNames {
		if err := sw.store.removeAliasIf(ctx, sw.former[0], func(of string) bool { return of == id }); err != nil {
			return err
		}
		delete(sw.named, sw.former[0])
		sw.former = slices.Delete(sw.former, 0, 1)
	}
	for _, word := range sw.former {
		names[word] = alias{ID: id} // a former name still leads to the group
	}
	for word, a := range names {
		before := sw.named[word]
		found, err := sw.store.readAlias(ctx, word)
		// A configured or former name may be another group's own name by now.
		taken := err == nil && found.Group && !a.Group && (found.ID != id || !before.Group)
		write := !taken && (err != nil || !a.equal(found))
		if a.equal(before) { // what another writer has put there since stays, unless it says less
			write = isDamage(err) || err == nil && a.Group && !found.Group
		}
		if write {
			if err := sw.store.writeAlias(ctx, word, a); err != nil {
				return err
			}
		}
		sw.named[word] = a
	}
	return nil
}
