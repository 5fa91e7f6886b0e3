//go:build !unix

package openfiles

import "math"

// Limit returns a number that no process reaches: this system has no limit.
func Limit() int { return math.MaxInt32 }
