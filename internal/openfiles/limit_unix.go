//go:build unix

package openfiles

import (
	"math"
	"syscall"
)

// Limit returns the soft limit on file descriptors, which Go raises to the hard one at the start.
func Limit() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}
