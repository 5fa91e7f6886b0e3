package level

import (
	"context"
	"strconv"
	"strings"
)

// Level is a feature level. Each release has the next one.
type Level uint32

const (
	// First is the level of the first release.
	First Level = 1
	// Oldest is the lowest level that a group can have.
	Oldest Level = 2
	// Third to Seventh are for this package and for tests. Other code asks for a [Feature].
	Third, Fourth, Fifth, Sixth, Seventh Level = 3, 4, 5, 6, 7
	// Newest is the level of this program. A feature has its own level instead, which stays when
	// a release is added.
	Newest = Level(len(releases))
)

// OrOldest reads a level that is stored or reported as 0 by releases without levels.
func OrOldest(n uint32) Level {
	if n == 0 {
		return Oldest
	}
	return Level(n)
}

// String returns the level as a decimal number.
func (l Level) String() string { return strconv.FormatUint(uint64(l), 10) }

// Parse reads a decimal level. It returns 0 if s is not one.
func Parse(s string) Level {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0
	}
	return Level(n)
}

// Header is the gRPC metadata key under which a client of the admin API states its level.
const Header = "muster-level"

const featurePrefix = "muster.level="

// Feature returns the entry in node.client_features with which a data plane states the level.
func (l Level) Feature() string { return featurePrefix + l.String() }

// OfFeatures returns the level stated in node.client_features, or 0.
func OfFeatures(features []string) Level {
	for _, f := range features {
		if n, ok := strings.CutPrefix(f, featurePrefix); ok {
			return Parse(n)
		}
	}
	return 0
}

type readerKey struct{}

// WithReader records the level of the program that reads the result of a call.
func WithReader(ctx context.Context, l Level) context.Context {
	return context.WithValue(ctx, readerKey{}, l)
}

// Reader returns the level that [WithReader] recorded, or [Newest].
func Reader(ctx context.Context) Level {
	if l, ok := ctx.Value(readerKey{}).(Level); ok {
		return l
	}
	return Newest
}
