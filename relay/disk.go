package relay

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// diskRetry is the wait before a file that could not be written is written again.
const diskRetry = 5 * time.Second

// savedFile is the condition of a file that is a copy of something in memory. The zero value is up
// to date.
type savedFile struct {
	mu     sync.Mutex // held during a write, so that an older copy never replaces a newer one
	behind atomic.Bool
}

// save calls write, which must save the current content. It returns only the first error of a
// series, so that repeated attempts do not fill the log.
func (f *savedFile) save(write func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := write()
	if f.behind.Swap(err != nil) {
		return nil
	}
	return err
}

// repairDisk writes the list of groups and the revocations again while the disk lacks them, and a
// last time when ctx ends. The clients of the groups do the same for their files.
func (r *Relay) repairDisk(ctx context.Context) error {
	for live := true; live; {
		live = sleep.For(ctx, cmp.Or(max(r.cfg.Upstreaming.Retry, 0), diskRetry))
		if r.groups.file.behind.Load() {
			r.groups.save()
		}
		if r.control.revokedFile.behind.Load() {
			r.control.saveRevoked()
		}
	}
	return nil
}

// diskBehind reports whether the disk lacks anything that the relay serves by.
func (r *Relay) diskBehind() bool {
	return r.groups.file.behind.Load() || r.control.revokedFile.behind.Load() || r.groups.unsaved() ||
		r.cfg.Keeper != nil && r.cfg.Keeper.Unsaved()
}

// unsaved reports whether the disk lacks the served revision of a group.
func (s *subscriptions) unsaved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.groups {
		if sub.client.Status().Unsaved != nil || sub.grpc != nil && sub.grpc.client.Status().Unsaved != nil {
			return true
		}
	}
	return false
}
