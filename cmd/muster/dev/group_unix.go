//go:build unix

package dev

import (
	"os/exec"
	"syscall"

	"github.com/musterhq/muster/internal/childproc"
)

// ownGroup gives a process a group of its own, so that the terminal's Ctrl-C does
// not reach it before dev decides the order. On Linux it also ends when dev is killed.
func ownGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	childproc.EndWithParent(cmd, syscall.SIGKILL)
}

func interruptGroup(cmd *exec.Cmd) { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }

// killGroup ends all of the process's group; there may be nothing left of it.
func killGroup(cmd *exec.Cmd) { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
