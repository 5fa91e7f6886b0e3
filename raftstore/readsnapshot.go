package raftstore

import (
	"io"

	"github.com/musterhq/muster/raftstore/state"
)

// ReadSnapshot checks a whole snapshot file and returns its state. Its errors are those of
// InspectSnapshot.
func ReadSnapshot(r io.Reader) (*state.State, error) { return readSnapshot(r) }
