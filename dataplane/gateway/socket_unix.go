//go:build unix

package gateway

import (
	"errors"
	"os"
	"syscall"
)

// canPeek says that silent works on this system.
const canPeek = true

// silent reports whether a socket is open and has nothing to be read. It does not block.
func silent(socket syscall.RawConn) bool {
	is := false
	return socket.Read(func(fd uintptr) bool { is = hasNothing(fd); return true }) == nil && is
}

// hasNothing is silent for a descriptor.
func hasNothing(fd uintptr) bool {
	var b [1]byte
	_, err := syscall.Read(int(fd), b[:])
	return errors.Is(err, syscall.EAGAIN)
}

// hasInput reports whether a read of a socket would return bytes at once. It does not block.
func hasInput(socket syscall.RawConn) bool {
	n := 0
	return socket.Control(func(fd uintptr) { n, _, _ = syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK) }) == nil && n > 0
}

// readNow reads from a descriptor without waiting. done is false if there is no input yet.
func readNow(fd uintptr, b []byte) (n int, done bool, err error) {
	for {
		switch n, err = syscall.Read(int(fd), b); {
		case err == nil:
			return n, true, nil
		case errors.Is(err, syscall.EAGAIN):
			return 0, false, nil
		case !errors.Is(err, syscall.EINTR):
			return 0, true, os.NewSyscallError("read", err)
		}
	}
}

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
