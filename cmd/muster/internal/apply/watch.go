package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"google.golang.org/grpc/status"
)

const (
	// lookEvery is how often watched files are checked for changes.
	lookEvery = time.Second / 2
	// settled is how long files must be unchanged before they are synced. settledToDelete applies
	// if something is missing in them, because it may still be written.
	settled, settledToDelete = time.Second, 5 * time.Second
	// pollEvery is how often the group's revision is checked for changes by others.
	pollEvery = 5 * time.Second
	// compareEvery is how often the group is compared even at the same revision, which a restore
	// can give a different content.
	compareEvery = 5 * time.Minute
	// The delay after a failure doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = time.Second, time.Minute
)

// ErrNotYet postpones a sync, because the files may not be complete.
var ErrNotYet = errors.New("not yet")

// Syncer does the work that [Watch] schedules.
type Syncer interface {
	// Read reads the watched files.
	Read(context.Context) (*Source, error)
	CurrentRevision(context.Context) (uint64, error)
	// Sync makes the group match the files, and returns the revision at which it does.
	Sync(context.Context, *Source, Attempt) (revision uint64, err error)
	// Final reports whether an error ends the watch. After other errors the sync is retried.
	Final(error) bool
	// Failed is called with an error that is retried, unless the last attempt had the same one.
	Failed(context.Context, error)
}

// Watch syncs the files that args name whenever they change, and with repairs also when the group
// changes. It returns nil when ctx ends, or a final error.
func Watch(ctx context.Context, files Files, args []string, s Syncer, repairs bool) error {
	w := &watcher{files: files, args: args, group: s, repairs: repairs, texts: versions{}}
	return w.run(ctx)
}

// watcher decides when to sync: after the files or the group have changed, and after a failure.
type watcher struct {
	files   Files
	args    []string
	group   Syncer
	repairs bool // whether a successful sync is repeated when the group changes

	state string    // of the files
	since time.Time // when they reached it
	texts versions
	// code names the files of custom plugins, as of the last reading.
	code []string
	// synced is set once the group has matched the files in this state.
	synced bool

	due      time.Time // of the next sync
	polled   time.Time
	revision uint64        // the last one seen
	backoff  time.Duration // 0 unless the last sync failed
	reported string        // the last failure, which is not reported again
}

func (w *watcher) run(ctx context.Context) error {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		w.look()
		w.poll(ctx)
		if !time.Now().Before(w.due) && (w.repairs || !w.synced) {
			err := w.sync(ctx)
			if ctx.Err() != nil {
				return nil
			}
			if err := w.schedule(ctx, err); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// look reports whether the files have changed, and if so starts to wait for them to settle.
func (w *watcher) look() bool {
	state, err := w.files.stateOf(w.args)
	if err != nil {
		state = err.Error()
	}
	for _, name := range w.code {
		code, err := w.files.stateOf([]string{name})
		state += fmt.Sprint(code, err)
	}
	if state == w.state && !w.since.IsZero() {
		return false
	}
	now := time.Now()
	w.state, w.since, w.due, w.polled = state, now, now.Add(settled), now
	w.synced, w.backoff, w.reported = false, 0, ""
	return true
}

// poll makes a sync due if the group has changed: that may be drift, or the arrival of an object that
// the files need.
func (w *watcher) poll(ctx context.Context) {
	if time.Since(w.polled) < pollEvery {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pollEvery)
	defer cancel()
	revision, err := w.group.CurrentRevision(ctx)
	w.polled = time.Now()
	switch {
	case err == nil && revision != w.revision:
		w.revision, w.due = revision, w.polled
	case err != nil && w.backoff == 0:
		w.due = w.polled // the sync reports the failure
	}
}

func (w *watcher) sync(ctx context.Context) error {
	src, err := w.group.Read(ctx)
	if src != nil {
		w.code = src.codeFiles // if they are new, their state is too, and they are read again
	}
	if w.look() || errors.Is(err, errFilesChanged) {
		return errFilesChanged
	}
	if src == nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	mayDelete := time.Since(w.since) >= settledToDelete
	switch shortened, truncated := w.texts.check(src.texts); {
	case truncated != nil:
		return truncated
	case err != nil:
		return err
	case shortened && !mayDelete:
		return ErrNotYet
	}
	maps.Copy(w.texts, src.texts)
	outdated := false
	revision, err := w.group.Sync(ctx, src, Attempt{
		MayDelete: mayDelete, Repair: w.synced && w.backoff == 0, Edited: !w.synced && w.backoff == 0,
		Outdated: func() bool { outdated = outdated || w.look(); return outdated },
	})
	if outdated {
		return errFilesChanged
	}
	if err == nil {
		w.revision, w.texts = revision, src.texts
	}
	return err
}

// schedule sets the time of the next sync by the result of the last one, and returns a final error.
func (w *watcher) schedule(ctx context.Context, err error) error {
	switch {
	case err == nil:
		w.synced, w.backoff, w.reported, w.due = true, 0, "", time.Now().Add(compareEvery)
	case errors.Is(err, errFilesChanged):
		w.due = time.Now().Add(settled)
	case errors.Is(err, ErrNotYet):
		w.due = w.since.Add(settledToDelete)
	case w.group.Final(err):
		return err
	default:
		text := status.Convert(err).Message()
		if invalid := (*InvalidError)(nil); errors.As(err, &invalid) {
			text = invalid.Problems.Error()
		}
		if text != w.reported {
			w.group.Failed(ctx, err)
		}
		w.reported, w.backoff = text, min(max(2*w.backoff, firstRetry), lastRetry)
		w.due = time.Now().Add(w.backoff)
	}
	return nil
}

// Attempt describes one sync.
type Attempt struct {
	// MayDelete is unset while files may still be missing. A sync that would delete then returns [ErrNotYet].
	MayDelete bool
	// Repair is set if the group matched these files before. No difference means no commit and no output.
	Repair bool
	// Edited is set until a sync of watched files in their present state has succeeded or failed.
	Edited bool
	// Outdated reports whether watched files have changed since. A sync that waits should then return, with any error.
	// It is nil without a watch.
	Outdated func() bool
}
