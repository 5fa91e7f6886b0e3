package gateway

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// readAhead reads a connection in large pieces while it carries a long upload. TLS and HTTP/2 read one record or
// frame of 16 KiB at a time, and each would cost a system call, a change of goroutines and a write to the node.
// It has a buffer only while that holds input, and only if memory is to spare. The zero value reads nothing ahead.
type readAhead struct {
	uploads atomic.Int32 // the long ones on the connection
	left    atomic.Int32 // len(held)

	mu      sync.Mutex
	buffer  *aheadBuffer
	held    []byte        // the unread part of buffer
	drained chan struct{} // closed when held is empty; nil if nobody waits
	closed  bool
}

type aheadBuffer [sizedUploadBuffer]byte

const (
	aheadCost = int64(len(aheadBuffer{}))
	// longestRecord bounds a TLS record with its header.
	longestRecord = 16<<10 + 2<<10 + 5
)

// read reads from conn, which must be the same in each call.
func (r *readAhead) read(b []byte, conn net.Conn, a *admission) (int, error) {
	if r.left.Load() == 0 {
		socket, ok := conn.(*net.TCPConn)
		if !ok || r.uploads.Load() == 0 || a.lacksMemory(aheadCost, spareShare) != noShortage {
			return conn.Read(b)
		}
		if err := r.fill(socket, a); err != nil {
			return 0, err
		}
		if r.left.Load() == 0 {
			return conn.Read(b) // reports the end of the connection, or its deadline
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return 0, net.ErrClosed
	}
	n := copy(b, r.held)
	r.held = r.held[n:]
	r.left.Store(int32(len(r.held)))
	if len(r.held) == 0 {
		r.release(a)
	}
	return n, nil
}

// fill waits for input without a buffer, and then holds it. It returns only an error that the socket reports just once.
func (r *readAhead) fill(socket *net.TCPConn, a *admission) (err error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	_ = raw.Read(func(fd uintptr) bool {
		buffer, ok := a.aheadBuffers.Get().(*aheadBuffer)
		if !ok {
			buffer = new(aheadBuffer)
		}
		var n int
		var done bool
		n, done, err = readNow(fd, buffer[:])
		r.mu.Lock()
		defer r.mu.Unlock()
		if n == 0 || r.closed {
			a.aheadBuffers.Put(buffer)
			return done
		}
		a.charged.Add(aheadCost)
		r.buffer, r.held = buffer, buffer[:n]
		r.left.Store(int32(n))
		return true
	})
	if err != nil {
		return &net.OpError{Op: "read", Net: "tcp", Source: socket.LocalAddr(), Addr: socket.RemoteAddr(), Err: err}
	}
	return nil
}

// release gives up the buffer. The caller holds mu.
func (r *readAhead) release(a *admission) {
	if r.buffer != nil {
		a.aheadBuffers.Put(r.buffer)
		a.charged.Add(-aheadCost)
	}
	if r.drained != nil {
		close(r.drained)
	}
	r.buffer, r.held, r.drained = nil, nil, nil
	r.left.Store(0)
}

func (r *readAhead) close(a *admission) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.release(a)
}

// awaitDrained returns when the input that is held now has been read, or the connection is closed.
func (r *readAhead) awaitDrained() {
	r.mu.Lock()
	if r.drained == nil && r.buffer != nil {
		r.drained = make(chan struct{})
	}
	drained := r.drained
	r.mu.Unlock()
	if drained != nil {
		<-drained
	}
}

// bodySource returns the body to forward. The connection reads ahead if that is long and arrives in records
// or frames. A body without a length may be a stream of messages, which are small.
func (x *exchange) bodySource() io.Reader {
	if x.buffered || x.in.ContentLength <= streamWindow || (x.in.ProtoMajor < 2 && x.in.TLS == nil) {
		return x.in.Body
	}
	ahead := &x.conn.ahead
	ahead.uploads.Add(1)
	x.atEnd = append(x.atEnd, func() { ahead.uploads.Add(-1) })
	return gatheredBody{body: x.in.Body, ahead: ahead, http2: x.in.ProtoMajor > 1}
}

// gatheredBody returns in one read what its connection has read ahead. It never waits for more input to do so.
type gatheredBody struct {
	body  io.Reader
	ahead *readAhead
	http2 bool
}

// Read implements io.Reader.
func (b gatheredBody) Read(p []byte) (int, error) {
	if b.http2 {
		b.ahead.awaitDrained() // net/http reads frames whatever the handlers do
		return b.body.Read(p)
	}
	for n := 0; ; {
		more, err := b.body.Read(p[n:])
		if n += more; err != nil || n == len(p) || b.ahead.left.Load() < longestRecord {
			return n, err
		}
	}
}
