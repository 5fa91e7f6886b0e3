package http1

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
)

// BufferedConn is a connection whose next bytes can be looked at.
type BufferedConn struct {
	net.Conn
	// In has the connection's input. [ReadUsualRequest] may replace it.
	In *bufio.Reader
}

// NewBufferedConn buffers the input of c. All further reads must go through the result.
func NewBufferedConn(c net.Conn) *BufferedConn { return &BufferedConn{c, bufio.NewReader(c)} }

// Read implements net.Conn.
func (c *BufferedConn) Read(b []byte) (int, error) { return c.In.Read(b) }

// unread puts bytes back before those that have not been read yet.
func (c *BufferedConn) unread(b []byte) {
	c.In = bufio.NewReader(io.MultiReader(bytes.NewReader(b), c.In))
}

// CloseWrite lets net/http end a connection so that the client can still read the response.
func (c *BufferedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
