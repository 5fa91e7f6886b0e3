package childproc

import (
	"os/exec"
	"syscall"
)

// EndWithParent has the kernel send the command a signal when this process dies. Call it after any assignment to
// cmd.SysProcAttr, and before the command starts.
func EndWithParent(cmd *exec.Cmd, signal syscall.Signal) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = signal
}
