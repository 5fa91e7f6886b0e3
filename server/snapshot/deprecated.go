package snapshot

import "github.com/musterhq/muster/wire"

// Version is the old name, which observers of package xds may have in their methods.
//
// Deprecated: use [wire.Version].
type Version = wire.Version

// Digest is the old name of wire.Digest.
//
// Deprecated: use [wire.Digest].
type Digest = wire.Digest

// Old names of constants in package wire.
const (
	// Deprecated: use [wire.ManifestType].
	ManifestType = wire.ManifestType
	// Deprecated: use [wire.RelayedType].
	RelayType = wire.RelayedType
	// Deprecated: use [wire.HeldName].
	ResumeName = wire.HeldName
)

// ParseVersion splits a resource version.
//
// Deprecated: use [wire.ParseVersion].
func ParseVersion[T string | []byte](version T) (v Version, content T, ok bool) {
	return wire.ParseVersion(version)
}

// ParseRevision is the inverse of Version.String.
//
// Deprecated: use [wire.ParseRevision].
func ParseRevision(s string) (v Version, ok bool) { return wire.ParseRevision(s) }
