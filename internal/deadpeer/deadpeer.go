package deadpeer

import (
	"net"
	"syscall"
	"time"
)

// keepAliver is a net.TCPConn, or embeds one.
type keepAliver interface {
	syscall.Conn
	SetKeepAliveConfig(net.KeepAliveConfig) error
}

// Watch makes a TCP connection fail when its peer's machine has acknowledged nothing for about limit, whether the connection is idle or
// has data in flight. Data that is sent during the silence starts that time again. A slow link does not count as silence, but a
// peer that reads nothing for that long does, once its buffers are full. Other connections are left as they are.
//
// Outside Linux, only an idle connection fails in time.
func Watch(c net.Conn, limit time.Duration) {
	tcp, ok := c.(keepAliver)
	if !ok {
		return
	}
	// Both fail only for a closed connection, whose next read fails too.
	_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: limit / 2, Interval: limit / 4, Count: 2})
	_ = limitUnacknowledged(tcp, limit)
}
