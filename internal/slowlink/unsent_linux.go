package slowlink

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// mostUnsent is what a socket may hold beyond what is on its way, in bytes.
const mostUnsent = 32 << 10

// LimitUnsent keeps a TCP socket from buffering minutes of data. Writes then show the pace of the link, and
// pings do not wait long behind data.
func LimitUnsent(conn net.Conn) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := socket.SyscallConn(); err == nil {
		// Other kinds of sockets lack the option.
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, mostUnsent)
		})
	}
}
