package wire

import (
	"net/netip"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"
)

// ProxyPeers is the part of a listener's metadata whose keys are the CIDR ranges that may connect with the PROXY protocol.
// Data planes close the connections of other peers. A listener without it, as a raw one or one of an old cache, accepts all.
const ProxyPeers = "muster.proxy_peers"

// ParseProxyPeers returns the ranges in that part. The result is not nil.
func ParseProxyPeers(peers *structpb.Struct) []netip.Prefix {
	ranges := []netip.Prefix{}
	for text := range peers.GetFields() {
		if p, err := netip.ParsePrefix(text); err == nil {
			ranges = append(ranges, p)
		}
	}
	slices.SortFunc(ranges, netip.Prefix.Compare)
	return ranges
}
