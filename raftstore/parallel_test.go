//go:build !race

package raftstore

import "testing"

// parallel is t.Parallel, except under the race detector.
func parallel(t *testing.T) { t.Parallel() }
