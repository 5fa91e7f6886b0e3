// Package ttlguard keeps routes away from loopback ports that have no authentication, such as Envoy's
// admin interface, while other programs on the machine can still use them.
//
// A route can name any address, also through DNS, so addresses cannot be checked in advance. Instead, as in
// RFC 5082, data planes send to upstreams with a TTL of [Upstream], and a guarded port drops packets whose
// TTL is below [Min]. Loopback does not decrement the TTL. The guard needs Linux and IPv4.
package ttlguard

const (
	// Min is the lowest TTL that a guarded port accepts. It is Linux's default.
	Min = 64
	// Upstream is the TTL of connections to addresses that come from a group's configuration.
	Upstream = Min - 1
)
