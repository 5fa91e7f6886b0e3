package gateway

import (
	"io"
	"sync"
)

// How much an HTTP/2 client may send ahead of the nodes. An upload advances by one window in each round trip.
const (
	streamWindow     = 512 << 10
	connectionWindow = 6 * streamWindow // browsers send six uploads at a time over HTTP/1.1
)

// windowCharge is the memory that is charged for the receive windows of a connection. net/http cannot shrink a
// window, so it is charged before it fills. The zero value has none.
type windowCharge struct {
	mu      sync.Mutex
	streams int64 // the sum of their windows, of which connectionWindow can fill
}

// add adds a stream's window, and reports whether there was room. A negative n removes one.
func (w *windowCharge) add(a *admission, n int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	more := min(w.streams+n, connectionWindow) - min(w.streams, connectionWindow)
	if more <= 0 {
		a.charged.Add(more)
	} else if !a.charge(more) {
		return false
	}
	w.streams += n
	return true
}

// chargeWindow reports whether there is memory for what an HTTP/2 client may send ahead. The charge ends with
// the body, so that a call with a short request and a long response does not keep it.
func (x *exchange) chargeWindow() bool {
	n := int64(streamWindow)
	if x.in.ContentLength >= 0 {
		n = min(n, x.in.ContentLength)
	}
	if x.in.ProtoMajor < 2 || n <= freeBody {
		return true
	}
	if !x.conn.windows.add(x.gw.admission, n) {
		return false
	}
	release := sync.OnceFunc(func() { x.conn.windows.add(x.gw.admission, -n) })
	body := windowedBody{ReadCloser: x.in.Body, release: release}
	if x.in.ContentLength > streamWindow { // a stream of messages has no length, and must not be delayed
		body.cork = &x.conn.cork
	}
	x.in.Body, x.atEnd = body, append(x.atEnd, release)
	return true
}

// windowedBody calls release when nothing more can arrive.
type windowedBody struct {
	io.ReadCloser
	release func()
	cork    *cork // joins the updates of the windows; nil for none
}

// Read implements io.Reader.
func (b windowedBody) Read(p []byte) (int, error) {
	if b.cork != nil {
		b.cork.wanted.Store(true)
	}
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.release()
	}
	return n, err
}
