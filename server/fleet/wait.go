package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// missingLimit bounds the data planes named by a wait's progress.
const missingLimit = 20

// progressInterval is the shortest time between two checks of one wait. Each visits the data
// planes that are connected here, and thousands of data planes acknowledge in a burst.
const progressInterval = 20 * time.Millisecond

// progressPerPlane lengthens progressInterval for each visit of a check, which would otherwise hold
// the group's lock most of the time.
const progressPerPlane = 2 * time.Microsecond

// largeGroup is the number of connected data planes from which a wait for all of them skips the checks
// that cannot end it. Its progress is then up to recheckInterval old.
const largeGroup = 1000

// recheckInterval is the longest time between two checks of one wait. The data planes of a lost
// relay go offline without an event.
const recheckInterval = time.Second

// ErrGroupDropped ends a wait whose group was deleted.
var ErrGroupDropped = errors.New("the group was deleted")

// WaitSpec is the condition of a wait.
type WaitSpec struct {
	// Version is the version to acknowledge.
	Version Version
	// Percent is the share of connected data planes that must acknowledge it, 1 to 100.
	Percent uint32
	// Min is the minimum of connected data planes.
	Min uint32
}

// NotReachedError is returned when the context of a wait ends first.
type NotReachedError struct {
	// Last is the last progress, with the missing data planes.
	Last  *musterv1.WaitResponse
	cause error
}

func (e *NotReachedError) Error() string {
	return fmt.Sprintf("revision %d: acknowledged by %d of %d connected data planes", e.Last.GetRevision(), e.Last.GetAcked(), e.Last.GetConnected())
}

// Unwrap returns the context's error.
func (e *NotReachedError) Unwrap() error { return e.cause }

// waits says where somebody waits for acknowledgements.
type waits struct {
	mu   sync.Mutex
	here map[string]int // calls of Wait, by group
	// upstream has the groups in which somebody waits at a relay's upstream.
	upstream []string
}

func (w *waits) add(groupID string, n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.here[groupID] += n; w.here[groupID] == 0 {
		delete(w.here, groupID)
	}
}

// Waiting reports whether a call of Wait is under way, here or at a relay's upstream.
func (r *Registry) Waiting() bool { return len(r.WaitingFor()) > 0 }

// WaitingFor returns the groups of those calls, in order.
func (r *Registry) WaitingFor() []string {
	w := &r.waits
	w.mu.Lock()
	defer w.mu.Unlock()
	groups := slices.AppendSeq(slices.Clone(w.upstream), maps.Keys(w.here))
	slices.Sort(groups)
	return slices.Compact(groups)
}

// SetUpstreamWaiting records, at a relay, the result of its upstream's WaitingFor.
func (r *Registry) SetUpstreamWaiting(groups []string) {
	r.waits.mu.Lock()
	defer r.waits.mu.Unlock()
	r.waits.upstream = groups
}

// Wait returns nil once enough data planes acknowledged the version. progress
// is called from this goroutine, first at once and then when the numbers
// changed; the last call before nil has done set. It returns
// *[NotReachedError] when ctx ends first, [ErrGroupDropped], or progress's error.
func (r *Registry) Wait(ctx context.Context, groupID string, spec WaitSpec, progress func(*musterv1.WaitResponse) error) error {
	g := r.findOrAdd(groupID)
	wake := make(chan struct{}, 1)
	g.mu.Lock()
	g.waiters[wake] = struct{}{}
	g.mu.Unlock()
	r.waits.add(groupID, 1)
	defer func() {
		r.waits.add(groupID, -1)
		g.mu.Lock()
		delete(g.waiters, wake)
		g.mu.Unlock()
	}()

	pause := time.NewTimer(0)
	defer pause.Stop()
	<-pause.C
	recheck := time.NewTicker(recheckInterval)
	defer recheck.Stop()
	var last *musterv1.WaitResponse
	for {
		ended := ctx.Err() // before the check, so that the last one misses no acknowledgement
		r.expireRelays(r.cfg.Now())
		now, sample, dropped := g.progress(spec, r.rejections(), r.cfg.Now())
		if dropped {
			return ErrGroupDropped
		}
		if ended != nil && last != nil && !now.GetDone() {
			return &NotReachedError{Last: now, cause: ended}
		}
		if last == nil || now.GetAcked() != last.GetAcked() || now.GetConnected() != last.GetConnected() || now.GetRefused() != last.GetRefused() ||
			now.GetOffline() != last.GetOffline() || now.GetDone() || !sameMissing(now, last) {
			if err := progress(now); err != nil {
				return err
			}
		}
		last = now
		if now.GetDone() {
			return nil
		}
		for due := false; !due; {
			select {
			case <-ctx.Done():
			case <-wake:
			case <-recheck.C:
				due = true
			}
			pause.Reset(max(progressInterval, time.Duration(g.visits())*progressPerPlane))
			select {
			case <-ctx.Done():
				due = true
			case <-pause.C:
			}
			due = due || now.GetConnected() < largeGroup || spec.Percent < 100 || !g.anyMissing(sample, spec.Version)
		}
	}
}

// anyMissing reports whether one of these data planes is connected and has not reached a version.
func (g *group) anyMissing(ids []string, v Version) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.dropped && slices.ContainsFunc(ids, func(id string) bool {
		p := g.find(id)
		return p != nil && p.live() && !p.reached(v, g)
	})
}

func sameMissing(a, b *musterv1.WaitResponse) bool {
	return slices.EqualFunc(a.GetMissing(), b.GetMissing(), func(x, y *musterv1.DataPlane) bool {
		return x.GetId() == y.GetId() && x.GetState() == y.GetState() && len(x.GetRefusals()) == len(y.GetRefusals())
	})
}
