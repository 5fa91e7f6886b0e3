package raftstore

import (
	"errors"
	"net"
	"os"
	"time"

	"github.com/hashicorp/raft"
)

// On a slow link a megabyte may take a minute. So messages are small where possible, and time
// out when the server is silent, not after a time for the whole exchange.

// maxAppendBytes bounds the log entries in one message; a single entry may be larger.
const maxAppendBytes = 1 << 20

// firstBytes returns the entries for the next message. Raft sends the others afterwards.
func firstBytes(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, e := range entries {
		size += len(e.Data)
		if i > 0 && size > maxAppendBytes {
			return entries[:i]
		}
	}
	return entries
}

// slowConn extends its deadlines while the server answers heartbeats on another connection:
// raft sets one deadline for an exchange, whatever its size. deadPeerLimit detects dead hosts.
type slowConn struct {
	net.Conn
	// answered reports whether the server has answered a heartbeat within a time.
	answered func(within time.Duration) bool
	limit    time.Duration
}

func (c *slowConn) SetDeadline(t time.Time) error {
	c.limit = time.Until(t)
	return c.Conn.SetDeadline(t)
}

func (c *slowConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if n > 0 || !c.extend(err) {
			return n, err
		}
	}
}

func (c *slowConn) Write(b []byte) (sent int, err error) {
	for {
		n, err := c.Conn.Write(b[sent:])
		sent += n
		if !c.extend(err) {
			return sent, err
		}
	}
}

// extend reports whether to continue after an error, and sets the next deadline.
func (c *slowConn) extend(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) && c.answered(c.limit) && c.SetDeadline(time.Now().Add(c.limit)) == nil
}
