//go:build !linux

package slowlink

import "net"

// LimitUnsent does nothing on this system.
func LimitUnsent(net.Conn) {}
