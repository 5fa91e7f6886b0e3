package rawhttp

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// Field is a header line.
type Field struct{ Name, Value string }

// Head begins a request or a response.
type Head struct {
	Method, Target string // of a request
	Status         int    // of a response
	Fields         []Field
	// Last says that no body follows. Otherwise a message without Content-Length is sent in chunks.
	Last bool
}

// Get returns the first value of a header, whatever the case of its name.
func (h Head) Get(name string) (value string, found bool) {
	for _, f := range h.Fields {
		if strings.EqualFold(f.Name, name) {
			return f.Value, true
		}
	}
	return "", false
}

// Stream is one side of an exchange. Read and Write concern the bodies; Read returns io.EOF only after a complete one.
// One goroutine may read while another writes.
type Stream interface {
	io.ReadWriter
	ReadHead() (Head, error)
	WriteHead(Head) error
	// End completes the body that is being written.
	End() error
	// Stop tells the peer that no more of its body is wanted. Over HTTP/1.1 it closes the connection.
	Stop()
	// Conn is the TCP connection, below TLS.
	Conn() *net.TCPConn
}

// Protocol is how a client or a server speaks.
type Protocol struct {
	// HTTP10 makes a client write that version instead of 1.1.
	HTTP10 bool
	HTTP2  bool
	TLS    *tls.Config // nil for plaintext; its NextProtos must agree with HTTP2
	// RoundTrip simulates distance for HTTP/2's flow control: a writer that has used up its window pauses for so long.
	RoundTrip time.Duration
	// Paused is called at each such pause, unless it is nil.
	Paused func()
}

// Dial opens a connection for one exchange. After the deadline, waits fail with os.ErrDeadlineExceeded.
// The caller must call hangUp.
func Dial(addr string, p Protocol, deadline time.Time) (s Stream, hangUp func(), err error) {
	conn, err := (&net.Dialer{Deadline: deadline}).Dial("tcp", addr)
	if err != nil {
		return nil, nil, err
	}
	tcp := conn.(*net.TCPConn)
	_ = tcp.SetDeadline(deadline) // if it fails, so does all else
	if p.TLS != nil {
		conn = tls.Client(conn, p.TLS)
	}
	if !p.HTTP2 {
		return newHTTP1(conn, tcp, p), func() { _ = tcp.Close() }, nil
	}
	c := newHTTP2(conn, tcp, p)
	c.greet(true)
	s = c.open(1)
	var reading sync.WaitGroup
	reading.Go(func() { c.read(nil) })
	return s, func() { _ = tcp.Close(); reading.Wait() }, nil
}

// Serve calls handle for each request until stop is called. Over HTTP/1.1 the connection takes another request if
// handle has read the whole body.
func Serve(l net.Listener, p Protocol, handle func(Stream, Head)) (stop func()) {
	var all sync.WaitGroup
	var open sync.Map
	accepting := make(chan struct{})
	go func() {
		defer close(accepting)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			open.Store(conn, nil)
			all.Go(func() {
				defer open.Delete(conn)
				defer conn.Close()
				serve(conn.(*net.TCPConn), p, handle)
			})
		}
	}()
	return func() {
		_ = l.Close()
		<-accepting
		for conn := range open.Range {
			_ = conn.(net.Conn).Close()
		}
		all.Wait()
	}
}

func serve(tcp *net.TCPConn, p Protocol, handle func(Stream, Head)) {
	var conn net.Conn = tcp
	if p.TLS != nil {
		conn = tls.Server(conn, p.TLS)
	}
	serveOne := func(s Stream) bool {
		head, err := s.ReadHead()
		if err == nil {
			handle(s, head)
		}
		return err == nil
	}
	if !p.HTTP2 {
		for s := newHTTP1(conn, tcp, p); serveOne(s); {
			if !s.complete {
				return
			}
		}
		return
	}
	var streams sync.WaitGroup
	defer streams.Wait()
	c := newHTTP2(conn, tcp, p)
	c.greet(false)
	c.read(func(s Stream) { streams.Go(func() { serveOne(s) }) })
}
