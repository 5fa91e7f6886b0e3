package gateway

import (
	"context"
	"net/http"
	"time"
)

// idleTimeout is how long the client or the upstream may make no progress; 0 is no limit.
func (x *exchange) idleTimeout() time.Duration {
	switch {
	case x.route != nil && x.route.forward != nil && x.route.forward.hasIdle:
		return x.route.forward.idleTimeout
	case x.chain != nil:
		return x.chain.streamIdle
	}
	return headerTimeout
}

// writeTimeout is idleTimeout for a write to the client. It is long enough for a busy machine to write the
// response to a request that has timed out.
func (x *exchange) writeTimeout() time.Duration {
	if idle := x.idleTimeout(); idle > 0 {
		return max(idle, time.Second)
	}
	return 0
}

// deadlineIn returns no deadline for a timeout of 0.
func deadlineIn(timeout time.Duration) time.Time {
	if timeout > 0 {
		return time.Now().Add(timeout)
	}
	return time.Time{}
}

// streamWriter is the response of an HTTP/2 stream. The deadlines of the connection do not end a write
// that waits for flow control.
type streamWriter struct {
	http.ResponseWriter
	x       *exchange
	written int
	flushed bool
	stalled *time.Timer   // resets the stream; nil before the first wait
	reset   chan struct{} // gets a value when stalled has done that
}

// Write implements http.ResponseWriter.
func (w *streamWriter) Write(p []byte) (int, error) {
	if w.written += len(p); w.written <= heldByServer {
		return w.ResponseWriter.Write(p)
	}
	if w.written == len(p) && len(p) > maxCorked && !w.flushed { // HEADERS and DATA go out now
		w.x.conn.cork.wanted.Store(w.x.conn.requests.Load() == 1)
	}
	for written := 0; ; {
		err := w.withTimeout(func() error {
			n, err := w.ResponseWriter.Write(p[written:min(len(p), written+bufferSize)])
			written += n
			return err
		})
		if err != nil || written == len(p) {
			return written, err
		}
	}
}

// FlushError is for http.ResponseController.
func (w *streamWriter) FlushError() error {
	w.flushed = true
	return w.withTimeout(http.NewResponseController(w.ResponseWriter).Flush)
}

// withTimeout resets the stream if write takes too long. A deadline would do the same, but each change of it
// wakes the goroutine of the connection.
func (w *streamWriter) withTimeout(write func() error) error {
	switch timeout := w.x.writeTimeout(); {
	case timeout == 0:
		return write()
	case w.stalled == nil:
		w.reset = make(chan struct{}, 1)
		w.stalled = time.AfterFunc(timeout, func() {
			w.setDeadline(past)
			w.reset <- struct{}{}
		})
	default:
		w.stalled.Reset(timeout)
	}
	defer func() {
		if !w.stalled.Stop() {
			<-w.reset // see whenDone
		}
	}()
	return write()
}

// Unwrap is for http.ResponseController.
func (w *streamWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// end limits what net/http writes after the handler has returned.
func (w *streamWriter) end() {
	if w.written > 0 && w.x.in.Context().Err() == nil { // nothing would stop the timer of a stream that was reset
		w.x.conn.cork.wanted.Store(!w.flushed && w.written <= heldByServer && w.x.conn.requests.Load() == 1)
		w.setDeadline(deadlineIn(w.x.writeTimeout()))
	}
}

// setDeadline resets the stream at that time, also if nothing is being written.
func (w *streamWriter) setDeadline(t time.Time) {
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(t) // net/http has it
}

// whenDone is context.AfterFunc for a function that uses the response: stop also waits for it. Over HTTP/2 such
// a use after the handler has returned would crash the process.
func whenDone(ctx context.Context, f func()) (stop func()) {
	done := make(chan struct{})
	unwatch := context.AfterFunc(ctx, func() {
		defer close(done)
		f()
	})
	return func() {
		if !unwatch() {
			<-done
		}
	}
}
