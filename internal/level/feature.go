package level

import "slices"

// Feature is one thing that a level adds or changes. Its value combines the first level that has it, its [Class] and an index
// that makes it unique. Values change from build to build, so they are never stored or sent: use [Description.Name].
type Feature uint32

// Class says what a feature means for a group whose level changes.
type Class Feature

const (
	// Checked features change what stored objects do. The compiler adds the fields to [Effects].
	Checked Class = (iota + 1) << classShift
	// General features change what a group does, whatever its objects are.
	General
	// Additive features only accept something new.
	Additive
	// OfServers features come with an upgrade of the servers, not with a group's level.
	OfServers
	// OfDataPlanes features come with an upgrade of gateways, agents and relays, not with a group's level.
	OfDataPlanes
)

const classShift, levelShift = 8, 16

const (
	level2 Feature = (iota + 2) << levelShift
	level3
	level4
	level5
	level6
	level7
)

// Has reports whether the level has the feature.
func (l Level) Has(f Feature) bool { return l >= f.Level() }

// With returns the level, raised to that of the feature if the feature is used.
func (l Level) With(f Feature, used bool) Level {
	if used {
		return max(l, f.Level())
	}
	return l
}

// Level returns the first level that has the feature.
func (f Feature) Level() Level { return Level(f >> levelShift) }

// Class returns the feature's class.
func (f Feature) Class() Class { return Class(f % (1 << levelShift) >> classShift << classShift) }

// String returns the feature's level for a message, such as "level 4".
func (f Feature) String() string { return "level " + f.Level().String() }

// Description is a feature's comment as plain text.
type Description struct {
	Feature Feature
	// Name is the name of the constant. The API returns it, so it must not change after a release.
	Name string
	// Text says what the feature does, and Remedy what to do before a raise. Only checked features always have a Remedy.
	Text, Remedy string
}

// Between describes the features that a group gains or loses when its level changes between a and b, by class.
func Between(a, b Level) []Description {
	return slices.DeleteFunc(descriptions(), func(d Description) bool {
		return a.Has(d.Feature) == b.Has(d.Feature) || d.Feature.Class() > Additive
	})
}
