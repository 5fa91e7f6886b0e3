package rawhttp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	firstWindow = 65535 // RFC 9113, 6.9.2
	// hugeWindow is granted once, and suffices for the life of a connection in a test.
	hugeWindow = 1<<31 - 1
	frameSize  = 16 << 10
)

// ErrReset is the error of an HTTP/2 stream that the peer has reset.
var ErrReset = errors.New("the stream was reset")

// http2Conn is an HTTP/2 connection. It buffers all that it receives.
type http2Conn struct {
	conn     net.Conn
	tcp      *net.TCPConn
	protocol Protocol
	framer   *http2.Framer

	writing sync.Mutex

	mu           sync.Mutex
	changed      sync.Cond
	streams      map[uint32]*http2Stream
	window       int // for writing
	streamWindow int // with which streams begin
	err          error
}

// http2Stream is a stream of an http2Conn, whose mu guards it.
type http2Stream struct {
	*http2Conn
	id    uint32
	used  int // of streamWindow, less the updates
	heads []Head
	body  bytes.Buffer
	ended bool
	reset error
}

func newHTTP2(conn net.Conn, tcp *net.TCPConn, p Protocol) *http2Conn {
	c := &http2Conn{
		conn: conn, tcp: tcp, protocol: p, framer: http2.NewFramer(conn, conn),
		streams: map[uint32]*http2Stream{}, window: firstWindow, streamWindow: firstWindow,
	}
	c.changed.L, c.framer.ReadMetaHeaders = &c.mu, hpack.NewDecoder(4096, nil)
	return c
}

// greet exchanges the preface. Its errors show again in read.
func (c *http2Conn) greet(client bool) {
	if client {
		_, _ = io.WriteString(c.conn, http2.ClientPreface)
	} else {
		_, _ = io.CopyN(io.Discard, c.conn, int64(len(http2.ClientPreface)))
	}
	_ = c.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: hugeWindow})
	_ = c.framer.WriteWindowUpdate(0, hugeWindow-firstWindow)
}

func (c *http2Conn) open(id uint32) *http2Stream {
	c.streams[id] = &http2Stream{http2Conn: c, id: id}
	return c.streams[id]
}

func (c *http2Conn) write(frame func() error) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	return frame()
}

// read processes frames until the connection ends, and passes new streams to accept.
func (c *http2Conn) read(accept func(Stream)) {
	for {
		frame, err := c.framer.ReadFrame()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if goAway, ok := frame.(*http2.GoAwayFrame); ok && goAway.ErrCode != http2.ErrCodeNo {
			err = fmt.Errorf("%w: %v", io.ErrUnexpectedEOF, goAway.ErrCode) // the peer may delay closing the connection
		}
		var reply func() error
		c.mu.Lock()
		c.err = err
		if err == nil {
			reply = c.receive(frame, accept)
		}
		c.changed.Broadcast()
		c.mu.Unlock()
		if err != nil {
			return
		}
		if reply != nil {
			_ = c.write(reply) // what has arrived can still be read
		}
	}
}

// receive applies a frame, and returns the reply that it needs, if any.
func (c *http2Conn) receive(frame http2.Frame, accept func(Stream)) (reply func() error) {
	s := cmp.Or(c.streams[frame.Header().StreamID], &http2Stream{})
	switch f := frame.(type) {
	case *http2.SettingsFrame:
		if size, ok := f.Value(http2.SettingInitialWindowSize); ok {
			c.streamWindow = int(size)
		}
		if !f.IsAck() {
			return c.framer.WriteSettingsAck
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			return func() error { return c.framer.WritePing(true, f.Data) }
		}
	case *http2.WindowUpdateFrame:
		s.used -= int(f.Increment)
		if f.StreamID == 0 {
			c.window += int(f.Increment)
		}
	case *http2.MetaHeadersFrame:
		if s.id == 0 && accept != nil {
			s = c.open(f.StreamID)
			accept(s)
		}
		h := Head{Method: f.PseudoValue("method"), Target: f.PseudoValue("path"), Last: f.StreamEnded()}
		h.Status, _ = strconv.Atoi(f.PseudoValue("status")) // 0 in a request
		for _, field := range f.RegularFields() {
			h.Fields = append(h.Fields, Field{field.Name, field.Value})
		}
		s.heads, s.ended = append(s.heads, h), h.Last
	case *http2.DataFrame:
		s.body.Write(f.Data())
		s.ended = f.StreamEnded()
	case *http2.RSTStreamFrame:
		s.reset = fmt.Errorf("%w: %v", ErrReset, f.ErrCode)
	}
	return nil
}

// await returns nil once ready is true, or else the error that ends the stream. The caller holds mu.
func (s *http2Stream) await(ready func() bool) error {
	for !ready() {
		if err := cmp.Or(s.reset, s.err); err != nil {
			return err
		}
		s.changed.Wait()
	}
	return nil
}

func (s *http2Stream) Conn() *net.TCPConn { return s.tcp }

func (s *http2Stream) Stop() {
	_ = s.write(func() error { return s.framer.WriteRSTStream(s.id, http2.ErrCodeNo) }) // the peer may be gone
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reset = ErrReset
}

func (s *http2Stream) ReadHead() (h Head, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err = s.await(func() bool { return len(s.heads) > 0 }); err == nil {
		h, s.heads = s.heads[0], s.heads[1:]
	}
	return h, err
}

func (s *http2Stream) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.await(func() bool { return s.body.Len() > 0 || s.ended }); err != nil {
		return 0, err
	}
	return s.body.Read(p)
}

func (s *http2Stream) WriteHead(h Head) error {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	add := func(name, value string) {
		// Sensitive fields do not enter the dynamic table, so the encoder needs no state.
		_ = encoder.WriteField(hpack.HeaderField{Name: strings.ToLower(name), Value: value, Sensitive: true})
	}
	if h.Method != "" {
		add(":method", h.Method)
		add(":scheme", map[bool]string{false: "http", true: "https"}[s.protocol.TLS != nil])
		for _, f := range h.Fields {
			if f.Name == "Host" {
				add(":authority", f.Value)
			}
		}
		add(":path", h.Target)
	} else {
		add(":status", strconv.Itoa(h.Status))
	}
	for _, f := range h.Fields {
		if f.Name != "Host" && f.Name != "Connection" {
			add(f.Name, f.Value)
		}
	}
	return s.write(func() error {
		return s.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: s.id, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: h.Last})
	})
}

func (s *http2Stream) Write(p []byte) (written int, err error) {
	for written < len(p) {
		n, err := s.reserve(min(len(p)-written, frameSize))
		if err == nil {
			err = s.write(func() error { return s.framer.WriteData(s.id, false, p[written:written+n]) })
		}
		if err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}

// reserve takes up to n bytes of the windows.
func (s *http2Stream) reserve(n int) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	available := func() int { return min(n, s.window, s.streamWindow-s.used) }
	if available() <= 0 && s.protocol.Paused != nil {
		s.mu.Unlock()
		s.protocol.Paused()
		sleep.For(context.Background(), s.protocol.RoundTrip)
		s.mu.Lock()
	}
	if err := s.await(func() bool { return available() > 0 && s.reset == nil }); err != nil {
		return 0, err
	}
	n = available()
	s.window, s.used = s.window-n, s.used+n
	return n, nil
}

func (s *http2Stream) End() error {
	return s.write(func() error { return s.framer.WriteData(s.id, true, nil) })
}
