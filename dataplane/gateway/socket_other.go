//go:build !unix

package gateway

import "syscall"

const canPeek = false

func silent(syscall.RawConn) bool { return false }

func hasNothing(uintptr) bool { return false }

func hasInput(syscall.RawConn) bool { return false }

func readNow(uintptr, []byte) (n int, done bool, err error) { return 0, true, nil }

func outOfDescriptors(error) bool { return false }
