package dataplane

import "github.com/musterhq/muster/internal/release"

// A reader of 0.7 skips the objects of format 2 in a fallback store, and would take an older revision for the newest.
const _ = uint(8 - release.Current)

// storedFormat is the format of a writer's last object.
type storedFormat struct{ format int }

// olderToKeep returns how many objects may stay before one that has been written: none before a writer's first of format 2.
func (f *storedFormat) olderToKeep(written *State, usual int) int {
	before := f.format
	f.format = written.format()
	if f.format > max(before, oldestFormat) {
		return 0
	}
	return usual
}
