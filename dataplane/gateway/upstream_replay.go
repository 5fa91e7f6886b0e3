package gateway

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// Bounds on how much of a request's body is kept, so that it can be sent again.
const (
	keepForReconnect = 64 << 10 // the transport found its connection closed
	keepForRetry     = 1 << 20  // the route retries and has no limit of its own; Envoy's default too
)

var errNotReplayable = errors.New("the body is too large to be retried")

// replay is a request body that can be read again from its beginning until more than
// limit bytes were read. It is safe for concurrent use.
type replay struct {
	src      io.ReadCloser
	limit    int
	room     *bodyMemory // for kept
	progress func()      // called after each read from the client
	small    bool        // src never blocks, and has at most http1.MaxDirectBody bytes

	reading sync.Mutex  // held while src is read, which a closed reader may still do
	begun   atomic.Bool // src has been asked for bytes

	mu      sync.Mutex
	kept    []byte
	read    int   // of src, by all readers
	tooLong bool  // more than limit was read
	end     error // what src ended with
	last    *replayReader
}

// replayReader reads the body once.
type replayReader struct {
	body   *replay
	off    int
	closed chan struct{}
	once   sync.Once
}

// reader returns the body from its beginning. The previous reader must be closed.
func (b *replay) reader() (*replayReader, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.tooLong {
		return nil, errNotReplayable
	}
	b.last = &replayReader{body: b, closed: make(chan struct{})}
	return b.last, nil
}

// replayable reports whether the body can be read again.
func (b *replay) replayable() bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.tooLong
}

// fault returns the error that ended the reading of the body, nil for io.EOF.
func (b *replay) fault() error {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if errors.Is(b.end, io.EOF) {
		return nil
	}
	return b.end
}

// received returns how many bytes the client has sent.
func (b *replay) received() int64 {
	if b == nil {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return int64(b.read)
}

// complete reports whether the client has sent the whole body.
func (b *replay) complete() bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return errors.Is(b.end, io.EOF)
}

// awaited reports whether reading the body has begun and not ended. It begins only once an upstream
// is connected, so until then a timeout is not the client's fault.
func (b *replay) awaited() bool { return !b.complete() && b.begun.Load() }

// Read implements io.Reader.
func (r *replayReader) Read(p []byte) (int, error) {
	if n, err := r.again(p); n > 0 || err != nil {
		return n, err
	}
	b := r.body
	b.reading.Lock()
	defer b.reading.Unlock()
	// The previous reader may have read more after it was closed.
	if n, err := r.again(p); n > 0 || err != nil {
		return n, err
	}
	b.begun.Store(true)
	n, err := b.src.Read(p)
	b.progress()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.end = err
	r.off += n
	b.read += n
	b.keep(p[:n])
	return n, err
}

// keep adds to kept, or gives it up if there is no room. The caller holds mu.
func (b *replay) keep(p []byte) {
	fits := !b.tooLong && len(b.kept)+len(p) <= b.limit
	if fits {
		b.kept, fits = growBody(b.kept, len(p), b.limit, b.room.takeSpare)
	}
	if b.tooLong = !fits; b.tooLong {
		b.room.release(cap(b.kept) - freeBody)
		b.kept = nil
		return
	}
	b.kept = append(b.kept, p...)
}

// prefetch reads the body into kept, for at most bodyWait. A last read may go on; finish ends it with
// interrupt, and waits for it.
func (b *replay) prefetch(buffers *buffers, interrupt func()) (finish func()) {
	r, done := &replayReader{body: b, closed: make(chan struct{})}, make(chan struct{})
	go func() {
		defer close(done)
		buf := buffers.get()
		defer buffers.put(buf)
		for err := error(nil); err == nil; {
			_, err = r.Read(*buf)
		}
	}()
	late := time.NewTimer(bodyWait)
	defer late.Stop()
	select {
	case <-done:
		return func() {}
	case <-late.C:
		_ = r.Close()
		return func() { interrupt(); <-done }
	}
}

// again returns bytes that an earlier reader has read, or the error that ends the body.
func (r *replayReader) again(p []byte) (int, error) {
	select {
	case <-r.closed:
		return 0, io.ErrClosedPipe
	default:
	}
	b := r.body
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case r.off == b.read:
		return 0, b.end
	case b.tooLong:
		return 0, errNotReplayable
	}
	n := copy(p, b.kept[r.off:])
	r.off += n
	return n, nil
}

// Close ends this reading; the body itself stays open.
func (r *replayReader) Close() error {
	r.once.Do(func() { close(r.closed) })
	return nil
}

// waitClosed waits until the transport has closed the body, as it may still read after
// RoundTrip has returned. It returns false when done is closed first.
func (b *replay) waitClosed(done <-chan struct{}) bool {
	if b == nil || b.last == nil {
		return true
	}
	select {
	case <-b.last.closed:
		return true
	case <-done:
		return false
	}
}
