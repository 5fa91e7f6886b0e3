package bootstrap

import "github.com/musterhq/muster/wire"

// Old names of constants in package wire.
const (
	// Deprecated: use [wire.MetadataCluster].
	MetadataCluster = wire.MetadataCluster
	// Deprecated: use [wire.MetadataGroup].
	MetadataGroup = wire.MetadataGroup
	// Deprecated: use [wire.MetadataListen].
	MetadataListen = wire.MetadataListen
)
