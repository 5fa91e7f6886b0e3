package gateway

import (
	"sync"
	"sync/atomic"
	"time"
)

// cork joins two writes into one. net/http flushes the HEADERS frame of a response before it gets the DATA
// frame, and a write to a socket is the most expensive step of a small response. The zero value joins nothing.
type cork struct {
	wanted atomic.Bool // the next write is about to be followed by another

	mu    sync.Mutex // held during writes, for their order
	held  []byte
	timer *time.Timer // writes held if nothing has followed
	err   error       // of a write with held bytes; nothing may follow a gap
}

const (
	corkDelay = time.Millisecond
	maxCorked = 4 << 10
)

// write passes b to out, at once or within corkDelay. out must be the same in each call.
func (k *cork) write(b []byte, out func([]byte) (int, error)) (int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.err != nil:
	case k.held != nil:
		k.timer.Stop()
		_, k.err = out(append(k.held, b...))
		k.held = nil
	case len(b) == 0:
	case k.wanted.Swap(false) && len(b) <= maxCorked:
		k.held = append(make([]byte, 0, 512), b...)
		if k.timer == nil {
			k.timer = time.AfterFunc(corkDelay, func() { _, _ = k.write(nil, out) })
		} else {
			k.timer.Reset(corkDelay)
		}
	default:
		return out(b)
	}
	if k.err != nil {
		return 0, k.err
	}
	return len(b), nil
}
