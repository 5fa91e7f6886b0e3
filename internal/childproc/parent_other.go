//go:build !linux

package childproc

import (
	"os/exec"
	"syscall"
)

// EndWithParent does nothing on this system.
func EndWithParent(*exec.Cmd, syscall.Signal) {}
