//go:build !linux

package supervisor

import "net"

func listenerPID(*net.UnixConn) int { return 0 }
