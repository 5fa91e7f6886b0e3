//go:build !linux

package supervisor

import "syscall"

func endWithSupervisor(*syscall.SysProcAttr) {}
