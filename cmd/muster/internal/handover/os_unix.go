//go:build unix

package handover

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// notifyOfRestarts relays the signal that asks for a restart.
func notifyOfRestarts(c chan<- os.Signal) { signal.Notify(c, syscall.SIGUSR2) }

func askToRestart(pid int) error { return syscall.Kill(pid, syscall.SIGUSR2) }

// duplicate returns another descriptor of a socket. That of TCPListener.File would make the socket blocking
// when it is passed to a process, and Close could then no longer interrupt Accept.
func duplicate(l net.Listener) (f *os.File, err error) {
	conn, ok := l.(syscall.Conn)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	if closed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); closed != nil || err != nil {
		return nil, fmt.Errorf("duplicate the socket of %s: %w", l.Addr(), errors.Join(closed, err))
	}
	return os.NewFile(uintptr(fd), l.Addr().String()), nil
}

// inherit returns a descriptor that the process was started with, which must be of a kind.
func inherit(fd int, kind os.FileMode) (*os.File, error) {
	var stat unix.Stat_t
	want := map[os.FileMode]uint32{os.ModeNamedPipe: unix.S_IFIFO, os.ModeSocket: unix.S_IFSOCK}[kind]
	if err := unix.Fstat(fd, &stat); err != nil || uint32(stat.Mode)&unix.S_IFMT != want { //nolint:unconvert // the type differs between systems
		return nil, fmt.Errorf("descriptor %d is not from a running gateway", fd)
	}
	unix.CloseOnExec(fd)
	if err := unix.SetNonblock(fd, true); err != nil { // so that Close interrupts Read
		return nil, err
	}
	return os.NewFile(uintptr(fd), "handover"), nil
}
