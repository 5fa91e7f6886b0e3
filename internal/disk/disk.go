package disk

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// Patience is how long an operation may take before the disk counts as hung.
	Patience = 3 * time.Second
	// AtStart replaces it where a process can do little without the result.
	AtStart = time.Minute
	// Kind is that of a failing disk among the failing dependencies.
	Kind = "disk"
	// workers bounds the operations that run at a time, and so the threads that can hang.
	workers = 16
)

// ErrHung says that an operation has not ended, and may end later.
var ErrHung = errors.New("the disk does not respond")

// Disk runs the file operations of a process. It is safe for concurrent use.
type Disk struct {
	dir string

	mu      sync.Mutex
	workers int
	queue   []*Files             // those that have a next operation, and no running one
	running map[*Files]time.Time // when each is overdue
	failed  map[*Files]time.Time // since when their operations fail
}

// New returns a Disk. dir names it in errors and in status.
func New(dir string) *Disk {
	return &Disk{dir: dir, running: map[*Files]time.Time{}, failed: map[*Files]time.Time{}}
}

// Files returns a new handle for files whose operations run one at a time.
func (d *Disk) Files() *Files { return &Files{disk: d} }

// Files are files on a Disk. It is safe for concurrent use.
type Files struct {
	disk *Disk

	// Disk.mu guards these.

	next   *job
	err    error // of the last operation that ended
	used   bool  // an operation has begun
	closed bool
}

// job is an operation, and those that it has replaced.
type job struct {
	op    func() error
	limit time.Duration
	done  chan struct{}
	err   error
}

// Do runs an operation and returns its error, or ErrHung as soon as the disk hangs. It replaces an operation
// that has not begun, whose work it must include. op may run after Do has returned, so it must share nothing
// with the caller that is not synchronized.
func (f *Files) Do(op func() error) error { return f.Within(Patience, op) }

// Within is Do for an operation that has another time limit.
func (f *Files) Within(limit time.Duration, op func() error) error {
	d := f.disk
	d.mu.Lock()
	if f.next == nil {
		f.next = &job{done: make(chan struct{})}
		if _, runs := d.running[f]; !runs {
			d.queue = append(d.queue, f)
		}
	}
	j := f.next
	j.op, j.limit = op, limit
	if d.workers < workers {
		d.workers++
		go d.work()
	}
	d.mu.Unlock()
	return d.await(j, limit)
}

// await waits for a job while the disk responds. A caller with more than Patience goes by its own limit alone.
func (d *Disk) await(j *job, limit time.Duration) error {
	patient := limit > Patience
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		if !patient {
			d.mu.Lock()
			left := d.left()
			d.mu.Unlock()
			timer.Reset(min(left, Patience))
		}
		select {
		case <-j.done:
			return j.err
		case <-timer.C:
		}
		if patient || d.hangs() {
			return d.hung()
		}
	}
}

func (d *Disk) hung() error { return fmt.Errorf("%s: %w", d.dir, ErrHung) }

func (d *Disk) hangs() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.left() <= 0
}

// left returns the time until an operation is overdue, negative if one is. The lock must be held.
func (d *Disk) left() time.Duration {
	left := AtStart
	for _, due := range d.running {
		left = min(left, time.Until(due))
	}
	return left
}

// work runs operations until none waits.
func (d *Disk) work() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.queue) > 0 {
		f := d.queue[0]
		d.queue = slices.Delete(d.queue, 0, 1)
		j := f.next
		f.next, f.used, d.running[f] = nil, true, time.Now().Add(j.limit)
		d.mu.Unlock()
		j.err = j.op()
		d.mu.Lock()
		delete(d.running, f)
		if f.err = j.err; f.err == nil || f.closed {
			delete(d.failed, f)
		} else if _, before := d.failed[f]; !before {
			d.failed[f] = time.Now()
		}
		if f.next != nil {
			d.queue = append(d.queue, f)
		}
		close(j.done)
	}
	d.workers--
}

// Read is Files.Within for an operation with a result, which is lost if it comes late.
func Read[T any](f *Files, limit time.Duration, op func() (T, error)) (value T, err error) {
	result := make(chan T, 1)
	err = f.Within(limit, func() error {
		v, err := op()
		result <- v
		return err
	})
	if !errors.Is(err, ErrHung) && len(result) > 0 {
		value = <-result
	}
	return value, err
}

// Err returns ErrHung while an operation waits for a disk that hangs, and otherwise the error of the last one.
func (f *Files) Err() error {
	d := f.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, runs := d.running[f]; (runs || f.next != nil) && d.left() <= 0 {
		return d.hung()
	}
	return f.err
}

// Close is Do for the last operation. If the disk hangs and has begun none of these files, it is dropped, so
// that files which come and go meanwhile leave nothing behind.
func (f *Files) Close(op func() error) error {
	d := f.disk
	d.mu.Lock()
	f.closed = true
	delete(d.failed, f)
	drop := !f.used && d.left() <= 0
	if drop {
		d.queue = slices.DeleteFunc(d.queue, func(other *Files) bool { return other == f })
	}
	d.mu.Unlock()
	if drop {
		return d.hung()
	}
	return f.Do(op)
}

// Failing describes the disk while it hangs or operations fail; else it is empty. It names no file, since the
// users of one group must not learn of others.
func (d *Disk) Failing() []*musterv1.FailingDependency {
	d.mu.Lock()
	defer d.mu.Unlock()
	var since time.Time
	var cause string
	note := func(at time.Time, why string) {
		if cause == "" || at.Before(since) {
			since, cause = at, why
		}
	}
	for _, due := range d.running {
		if !time.Now().Before(due) {
			note(due, ErrHung.Error())
		}
	}
	for f, at := range d.failed {
		why := ""
		if errno, ok := errors.AsType[syscall.Errno](f.err); ok {
			why = errno.Error()
		}
		note(at, cmp.Or(why, "a file cannot be used; see the log"))
	}
	if cause == "" {
		return nil
	}
	return []*musterv1.FailingDependency{{Kind: Kind, Address: d.dir, Cause: cause, Since: timestamppb.New(since)}}
}
