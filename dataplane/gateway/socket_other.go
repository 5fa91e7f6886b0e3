//go:build !unix

package gateway

import "syscall"

const canPeek = false

func silent(syscall.RawConn) bool { return false }

func hasNothing(uintptr) bool { return false }

func hasInput(syscall.RawConn) bool { return false }

func outOfDescriptors(error) bool { return false }
