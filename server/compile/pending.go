package compile

import (
	"context"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// LevelChange is always empty.
type LevelChange struct {
	Effects level.Effects
	Faults  resource.Problems
}

// CompareLevels finds nothing, because the compiler has one behaviour.
func CompareLevels(context.Context, state.View, state.View) (LevelChange, error) {
	return LevelChange{}, nil
}
