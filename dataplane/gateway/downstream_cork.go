package gateway

import (
	"sync"
	"sync/atomic"
	"time"
)

// cork joins the writes of an HTTP/2 connection, because they are the most expensive step of a response. net/http
// flushes a HEADERS frame before it gets the DATA frame, and a WINDOW_UPDATE for each read of a body. TLS writes each
// record of a frame separately. The zero value joins nothing.
type cork struct {
	wanted atomic.Bool // the next write is about to be followed by another
	// records has the buffers for joining TLS records. It is nil without TLS, and set before the first write.
	records *sync.Pool

	mu    sync.Mutex // held during writes, for their order
	held  []byte
	taken *corkBuffer // of records, if held is in it
	timer *time.Timer // writes held if nothing has followed
	err   error       // of a write with held bytes; nothing may follow a gap
}

const (
	corkDelay = time.Millisecond
	maxCorked = 4 << 10
	// A TLS record beyond fullRecord is full, or nearly so. The rest of its frame follows.
	fullRecord = 16 << 10
)

// corkBuffer has room for the records of a frame of bufferSize.
type corkBuffer [bufferSize + 2<<10]byte

// write passes b to out, at once or within corkDelay. out must be the same in each call.
func (k *cork) write(b []byte, out func([]byte) (int, error)) (int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.held) > 0 && len(k.held)+len(b) > len(corkBuffer{}) {
		k.flush(nil, out)
	}
	switch {
	case k.err != nil:
	case k.records != nil && len(b) > fullRecord:
		if k.taken == nil {
			if k.taken, _ = k.records.Get().(*corkBuffer); k.taken == nil {
				k.taken = new(corkBuffer)
			}
			k.held = append(k.taken[:0], k.held...)
		}
		k.hold(b, out)
	case len(b) > 0 && k.wanted.Swap(false) && len(k.held)+len(b) <= maxCorked:
		k.hold(b, out)
	case len(k.held) > 0:
		k.flush(b, out)
	case len(b) > 0:
		return out(b)
	}
	if k.err != nil {
		return 0, k.err
	}
	return len(b), nil
}

// hold adds to the held bytes. The delay counts from the first of them.
func (k *cork) hold(b []byte, out func([]byte) (int, error)) {
	if k.timer == nil {
		k.timer = time.AfterFunc(corkDelay, func() { _, _ = k.write(nil, out) })
	} else if len(k.held) == 0 {
		k.timer.Reset(corkDelay)
	}
	if k.held == nil {
		k.held = make([]byte, 0, 512)
	}
	k.held = append(k.held, b...)
}

// flush writes the held bytes together with b.
func (k *cork) flush(b []byte, out func([]byte) (int, error)) {
	k.timer.Stop()
	_, k.err = out(append(k.held, b...))
	if k.taken != nil {
		k.records.Put(k.taken)
	}
	k.held, k.taken = nil, nil
}
