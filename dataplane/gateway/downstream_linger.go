package gateway

import (
	"net"
	"time"
)

// Limits on how long input is discarded before an HTTP/1.1 connection is closed. They are nginx's.
const (
	lingerTime    = 30 * time.Second
	lingerSilence = 5 * time.Second
)

// lingeringConn is an HTTP/1.1 connection that closes as RFC 9112 (9.6) advises. Unread input would reset the
// connection, and a client that sends its whole body before it reads would lose the response.
type lingeringConn struct {
	net.Conn // client, or TLS on top of it
	client   *clientConn
}

// CloseWrite ends the responses, and discards input until the client closes the connection or exceeds a limit. net/http
// calls it after the response's last chunk. Meanwhile the connection counts as idle, so admission may close it.
func (c lingeringConn) CloseWrite() error {
	if err := closeWrite(c.Conn); err != nil {
		return err
	}
	raw, buf := c.client.Conn, make([]byte, 16<<10) // below TLS, and not charged as a head
	for end := time.Now().Add(lingerTime); time.Now().Before(end); {
		_ = raw.SetReadDeadline(time.Now().Add(min(lingerSilence, time.Until(end)))) // if it fails, so does Read
		if _, err := raw.Read(buf); err != nil {
			break
		}
		c.client.lastRead.Store(c.client.on.sinceStart())
	}
	return nil
}
