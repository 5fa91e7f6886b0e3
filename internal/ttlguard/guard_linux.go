package ttlguard

import (
	"errors"
	"net"
	"os"
	"syscall"
)

// Lower is the [net.Dialer.Control] of connections that must not reach a guarded port.
func Lower(_, _ string, c syscall.RawConn) error { return set(c, syscall.IP_TTL, Upstream) }

// Guard makes an IPv4 listener drop connections from data planes. It fails for IPv6 and
// for Multipath TCP, which is Go's default.
func Guard(ln net.Listener) error {
	tcp, ok := ln.(*net.TCPListener)
	if !ok || tcp.Addr().(*net.TCPAddr).IP.To4() == nil {
		return errors.ErrUnsupported
	}
	c, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	return set(c, syscall.IP_MINTTL, Min)
}

func set(c syscall.RawConn, option, value int) error {
	var failed error
	err := c.Control(func(fd uintptr) { failed = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, option, value) })
	return errors.Join(err, os.NewSyscallError("setsockopt", failed))
}
