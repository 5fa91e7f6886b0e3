package level

import "github.com/musterhq/muster/resource"

// Effect is a field of a stored object for which a feature makes a difference.
type Effect struct {
	Feature Feature
	Object  resource.Key
	// Field is a path within the object, or empty for the whole object.
	Field string
}

// Effects is a set of effects. Code that acts on a [Checked] feature adds the field whether or not the group has the
// feature, so that one check serves for raising and for lowering.
type Effects map[Effect]struct{}

// Add adds an effect. A nil set ignores it, so that ordinary compilations keep none.
func (e Effects) Add(f Feature, object resource.Key, field string) {
	if e != nil {
		e[Effect{f, object, field}] = struct{}{}
	}
}
