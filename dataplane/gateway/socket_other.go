//go:build !unix

package gateway

import "syscall"

const canPeek = false

func silent(syscall.RawConn) bool { return false }

func hasNothing(uintptr) bool { return false }

func descriptorLimit() int64 { return 0 }

func outOfDescriptors(error) bool { return false }
