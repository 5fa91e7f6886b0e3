package plan

import (
	"bytes"
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Versions has the objects that a transaction changes, as its writer read them: with their revisions, and with their digests
// where known. The value is nil for an object that did not exist.
type Versions map[resource.Key]*musterv1.StoredResource

// VersionsOf returns the versions of some objects in a listing, which must have those that exist.
func VersionsOf(keys []resource.Key, stored []*musterv1.StoredResource) Versions {
	held, versions := ByKey(stored), make(Versions, len(keys))
	for _, key := range keys {
		versions[key] = held[key]
	}
	return versions
}

// Versions returns those of the objects that the plan changes, from the listing that it was compared with. It leaves out
// what is sent although the listing agrees with it.
func (p *Plan) Versions(stored []*musterv1.StoredResource) Versions {
	held, versions := ByKey(stored), Versions{}
	for _, c := range p.Puts {
		if key := Key(c); !Holds(held[key], c.GetPut()) {
			versions[key] = held[key]
		}
	}
	for _, c := range p.Deletions {
		if key := Key(c); held[key] != nil {
			versions[key] = held[key]
		}
	}
	return versions
}

// Keys returns the keys in order.
func (v Versions) Keys() []resource.Key {
	return slices.SortedFunc(maps.Keys(v), func(a, b resource.Key) int {
		if a.Less(b) {
			return -1
		}
		return 1
	})
}

// Has reports whether an object is among the versions with the same content. A new value of a secret that it refers to gives an
// object a new revision, but no new digest.
func (v Versions) Has(key resource.Key, stored *musterv1.StoredResource) bool {
	version, listed := v[key]
	if !listed || version == nil || stored == nil {
		return listed && version == stored
	}
	if version.Digest != nil && stored.Digest != nil {
		return bytes.Equal(version.GetDigest(), stored.GetDigest())
	}
	return version.GetRevision() == stored.GetRevision()
}

// Expected returns the versions for a request. An object that did not exist has revision 0.
func (v Versions) Expected() *musterv1.ExpectedObjects {
	expected := &musterv1.ExpectedObjects{}
	for _, key := range v.Keys() {
		expected.Objects = append(expected.Objects, &musterv1.Precondition{Key: key.Proto(), Revision: v[key].GetRevision()})
	}
	return expected
}
