//go:build race

package raftstore

import "testing"

// parallel does nothing under the race detector, where tests with large states take so much CPU that the
// others would lose their leaders.
func parallel(*testing.T) {}
