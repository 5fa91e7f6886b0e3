//go:build !unix

package acme

import "os/exec"

// killChildren needs process groups.
func killChildren(*exec.Cmd) {}
