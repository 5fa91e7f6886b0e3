//go:build !linux

package supervisor

import (
	"net"
	"syscall"
)

func endWithSupervisor(*syscall.SysProcAttr) {}

func listenerPID(*net.UnixConn) int { return 0 }
