package compile

import "github.com/musterhq/muster/wire"

// Old names of constants in package wire.
const (
	// Deprecated: use [wire.ClusterType].
	ClusterType = wire.ClusterType
	// Deprecated: use [wire.EndpointType].
	EndpointType = wire.EndpointType
	// Deprecated: use [wire.ExtensionConfigType].
	ExtensionConfigType = wire.ExtensionConfigType
	// Deprecated: use [wire.ListenerType].
	ListenerType = wire.ListenerType
	// Deprecated: use [wire.RouteConfigurationType].
	RouteConfigurationType = wire.RouteConfigurationType
	// Deprecated: use [wire.SecretType].
	SecretType = wire.SecretType
	// Deprecated: use [wire.VirtualHostType].
	VirtualHostType = wire.VirtualHostType
	// Deprecated: use [wire.RouteKeyHeader].
	RouteKeyHeader = wire.RouteKeyHeader
)
