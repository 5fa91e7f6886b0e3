//go:build !linux

package ttlguard

import (
	"errors"
	"net"
	"syscall"
)

// Lower does nothing on this system.
func Lower(_, _ string, _ syscall.RawConn) error { return nil }

// Guard returns [errors.ErrUnsupported] on this system.
func Guard(net.Listener) error { return errors.ErrUnsupported }
