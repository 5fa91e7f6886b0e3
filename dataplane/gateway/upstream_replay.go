package gateway

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"
)

// Bounds on how much of a request's body is kept, so that it can be sent again.
const (
	keepForReconnect = 64 << 10 // the transport found its connection closed
	keepForRetry     = 1 << 20  // the route retries and has no limit of its own; Envoy's default too
)

// firstRead is the size of a body's first buffer, which grows fourfold whenever it is full.
const firstRead = 4 << 10

// How much of a long body is read at a time: in general, and if it goes to an HTTP/1.1 node with its length.
const uploadBuffer, sizedUploadBuffer = 64 << 10, 128 << 10

var errNotReplayable = errors.New("the body is too large to be retried")

// replay is a request body that each try reads from its beginning, until more than limit bytes were read.
// It is safe for concurrent use.
//
// A read of the client cannot be interrupted without losing the body, and net/http waits for the reader of a try
// before it ends the try. So a goroutine reads the client, and the reader of a try only waits for that goroutine.
type replay struct {
	src      io.Reader
	limit    int
	room     *bodyMemory // for held, while it has the beginning
	progress func()      // called after each read from the client
	small    bool        // src never blocks, and has at most http1.MaxDirectBody bytes

	mu      sync.Mutex
	held    []byte        // the last bytes that were read
	start   int           // the offset of held in the body; 0 while the body can be read again
	begun   bool          // src has been asked for bytes
	end     error         // what src ended with
	filling chan struct{} // closed when the current read of src has ended; nil without one
	current *replayReader // the only reader that gets bytes
}

// replayReader reads the body once.
type replayReader struct {
	body   *replay
	off    int
	ctx    context.Context // of the try; also ends with Close
	cancel context.CancelCauseFunc
	lent   []byte // see lend; guarded by body.mu
	atEOF  bool   // Read has returned io.EOF
}

// lend tells the reader the buffer that each Read gets. Once the body cannot be read again, the client's bytes go
// there without a copy. They may do so after a Read has failed, so the buffer must have no later use.
func (r *replayReader) lend(buf []byte) {
	r.body.mu.Lock()
	defer r.body.mu.Unlock()
	r.lent = buf
}

// reader returns the body from its beginning, for a try that ends with ctx. Earlier readers get no more bytes.
func (b *replay) reader(ctx context.Context) (*replayReader, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.start > 0 {
		return nil, errNotReplayable
	}
	if b.small {
		ctx = context.Background() // nothing waits, and a child context has a cost
	}
	b.current = &replayReader{body: b}
	b.current.ctx, b.current.cancel = context.WithCancelCause(ctx)
	return b.current, nil
}

// rewind reports whether the body can be read again. If so, the current reader gets no more bytes, because
// they could displace the beginning.
func (b *replay) rewind() bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.start > 0 || len(b.held) > b.limit {
		return false
	}
	b.current = nil
	return true
}

// stop ends the use of src. If a read is pending, stop calls interrupt and waits for the read.
func (b *replay) stop(interrupt func()) {
	if b == nil {
		return
	}
	b.mu.Lock()
	filling := b.filling
	b.current = nil
	b.mu.Unlock()
	if filling != nil {
		interrupt()
		<-filling
	}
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
	return int64(b.start + len(b.held))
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
func (b *replay) awaited() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.begun && !errors.Is(b.end, io.EOF)
}

// currentReader returns the reader of the current try, or nil.
func (b *replay) currentReader() *replayReader {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.current
}

// prefetch reads a body of limit bytes before the first try, for at most bodyWait.
func (b *replay) prefetch() {
	late := time.NewTimer(bodyWait)
	defer late.Stop()
	b.mu.Lock()
	b.held = make([]byte, 0, b.limit+1)
	for b.end == nil {
		filling := b.fill()
		b.mu.Unlock()
		select {
		case <-filling:
		case <-late.C:
			return
		}
		b.mu.Lock()
	}
	b.mu.Unlock()
}

// fill starts a read of src unless one is pending, and returns a channel that its end closes. The caller holds mu.
func (b *replay) fill() <-chan struct{} {
	if b.filling != nil {
		return b.filling
	}
	done, space := make(chan struct{}), b.makeSpace()
	b.filling = done
	go func() {
		defer close(done)
		n, err := b.src.Read(space)
		b.progress()
		b.mu.Lock()
		defer b.mu.Unlock()
		b.held, b.end, b.filling = b.held[:len(b.held)+n], err, nil
	}()
	return done
}

// makeSpace returns the part of held for the next read. It gives up what is held if the body is too long or
// there is no room. The caller holds mu.
func (b *replay) makeSpace() []byte {
	b.begun = true
	if b.start == 0 {
		fits, most := len(b.held) <= b.limit, b.limit+1 // the last byte shows that the body goes on
		if fits && len(b.held) == cap(b.held) {
			b.held, fits = growBody(b.held, min(max(firstRead, 4*len(b.held)+1), most)-len(b.held), most, b.room.takeSpare)
		}
		if fits {
			return b.held[len(b.held):cap(b.held)]
		}
		b.room.release(cap(b.held) - freeBody)
		b.start = len(b.held)
		if b.current != nil && b.current.lent != nil {
			b.held = b.current.lent[:0]
		} else {
			b.held = make([]byte, 0, uploadBuffer)
		}
	}
	b.start, b.held = b.start+len(b.held), b.held[:0]
	return b.held[:cap(b.held)]
}

// Read implements io.Reader. It returns when the reader is closed or its try ends, also if the client is silent.
//
// io.EOF is final. net/http reads once more after it has sent the whole body, and would report an error of that
// read instead of what is wrong with the response.
func (r *replayReader) Read(p []byte) (int, error) {
	if r.atEOF {
		return 0, io.EOF
	}
	for r.ctx.Err() == nil {
		n, more, err := r.take(p)
		if more == nil {
			r.atEOF = errors.Is(err, io.EOF)
			return n, err
		}
		select {
		case <-more:
		case <-r.ctx.Done():
		}
	}
	return 0, context.Cause(r.ctx)
}

// take copies held bytes to p. If there are none yet, it returns a channel to wait for.
func (r *replayReader) take(p []byte) (n int, more <-chan struct{}, err error) {
	b := r.body
	b.mu.Lock()
	defer b.mu.Unlock()
	if r != b.current {
		return 0, r.ctx.Done(), nil
	}
	for r.off == b.start+len(b.held) && b.end == nil {
		if !b.small {
			return 0, b.fill(), nil
		}
		n, b.end = b.src.Read(b.makeSpace())
		b.held = b.held[:len(b.held)+n]
	}
	n = copy(p, b.held[r.off-b.start:])
	if r.off += n; r.off == b.start+len(b.held) {
		return n, nil, b.end
	}
	return n, nil, nil
}

// Close ends this reading; the body itself stays open.
func (r *replayReader) Close() error {
	r.cancel(io.ErrClosedPipe)
	return nil
}
