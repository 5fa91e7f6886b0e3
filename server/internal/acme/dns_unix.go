//go:build unix

package acme

import (
	"os/exec"
	"syscall"
)

// killChildren makes the end of a command's context end the processes that a script has started too.
func killChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
