//go:build !unix

package daemon

import "math"

func openFilesLimit() int { return math.MaxInt32 }
