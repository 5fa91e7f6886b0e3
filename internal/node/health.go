package node

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// maxDown bounds the nodes of one report.
	maxDown = 64
	// maxName bounds the name of a cluster or a node, and a probe's error, in bytes.
	maxName = 512
)

// Short names of the reasons.
const (
	Active      = musterv1.DownReason_DOWN_REASON_ACTIVE_CHECK
	Passive     = musterv1.DownReason_DOWN_REASON_PASSIVE_CHECK
	NoAddress   = musterv1.DownReason_DOWN_REASON_NO_ADDRESS
	Unreachable = musterv1.DownReason_DOWN_REASON_CONNECTIONS_FAIL
)

// NextHealth returns the report that follows previous, which may be nil. It takes over down, in any order. The
// same nodes give an equal report, so that nothing has to be sent.
func NextHealth(previous *musterv1.UpstreamHealth, down []*musterv1.DownNode, now time.Time) *musterv1.UpstreamHealth {
	slices.SortFunc(down, compare)
	down = slices.CompactFunc(down, func(a, b *musterv1.DownNode) bool { return compare(a, b) == 0 })
	next := &musterv1.UpstreamHealth{Down: mostTelling(down), Omitted: uint32(max(0, len(down)-maxDown))}
	for _, n := range next.Down {
		n.Since = timestamppb.New(now)
		if at, found := slices.BinarySearchFunc(previous.GetDown(), n, compare); found {
			n.Since = previous.GetDown()[at].GetSince()
		}
	}
	return next
}

// mostTelling returns at most maxDown of the sorted nodes, in their order. It prefers one node of each upstream, and
// of these the upstreams without a healthy node, so that a large upstream cannot hide the failure of another.
func mostTelling(down []*musterv1.DownNode) []*musterv1.DownNode {
	var dead, degraded, others []*musterv1.DownNode
	for i, n := range down {
		switch {
		case (n.GetAddress() == "" && n.HealthyNodes == nil) || (i > 0 && down[i-1].GetCluster() == n.GetCluster()):
			others = append(others, n)
		case n.GetHealthyNodes() == 0:
			dead = append(dead, n)
		default:
			degraded = append(degraded, n)
		}
	}
	return slices.SortedFunc(slices.Values(slices.Concat(dead, degraded, others)[:min(len(down), maxDown)]), compare)
}

// SetHealthy records in the down nodes of one cluster how many of its nodes are up, or await their first probe.
func SetHealthy(down []*musterv1.DownNode, healthy int) {
	for _, n := range down {
		n.HealthyNodes = new(uint32(healthy))
	}
}

// Complete finishes the nodes of a cluster, which are down[first:]. healthy is as for SetHealthy, and unresolved has
// NAME:port of each node whose name has no address. A cluster without any address gets one entry for all its nodes.
func Complete(down []*musterv1.DownNode, first int, cluster string, healthy int, unresolved []string) []*musterv1.DownNode {
	if len(down) == first && healthy == 0 {
		down = append(down, &musterv1.DownNode{Cluster: cluster, Reason: NoAddress})
		if len(unresolved) == 0 {
			return down // without a count, because it may be empty on purpose
		}
		unresolved = nil
	}
	for _, address := range unresolved {
		down = append(down, &musterv1.DownNode{Cluster: cluster, Address: address, Reason: NoAddress})
	}
	SetHealthy(down[first:], healthy)
	return down
}

// compare puts upstreams without an address last: many may be empty on purpose, and must not displace failures.
func compare(a, b *musterv1.DownNode) int {
	return cmp.Or(
		cmp.Compare(min(1, len(b.GetAddress())), min(1, len(a.GetAddress()))),
		cmp.Compare(a.GetCluster(), b.GetCluster()), cmp.Compare(a.GetAddress(), b.GetAddress()),
	)
}

// SanitizeHealth returns what may be kept of a report, nil for nil. Nodes that are dropped count as omitted.
func SanitizeHealth(reported *musterv1.UpstreamHealth) *musterv1.UpstreamHealth {
	if reported == nil {
		return nil
	}
	kept := &musterv1.UpstreamHealth{}
	for _, n := range reported.GetDown() {
		if len(kept.Down) < maxDown && valid(n) && !slices.ContainsFunc(kept.Down, func(o *musterv1.DownNode) bool { return compare(n, o) == 0 }) {
			kept.Down = append(kept.Down, &musterv1.DownNode{
				Cluster: n.GetCluster(), Address: n.GetAddress(), Reason: n.GetReason(), Since: timestamppb.New(n.GetSince().AsTime()),
				HealthyNodes: n.HealthyNodes,
			})
			if printable(n.GetProbeError()) {
				kept.Down[len(kept.Down)-1].ProbeError = n.GetProbeError()
			}
		}
	}
	kept.Omitted = uint32(min(math.MaxUint32, uint64(reported.GetOmitted())+uint64(len(reported.GetDown())-len(kept.Down))))
	return kept
}

func valid(n *musterv1.DownNode) bool {
	address, err := netip.ParseAddrPort(n.GetAddress())
	isName := n.GetReason() == NoAddress && printable(n.GetAddress())
	return n.GetSince().IsValid() && (n.GetAddress() == "" || isName || (err == nil && address.Addr().Zone() == "")) && printable(n.GetCluster())
}

func printable(name string) bool {
	return len(name) <= maxName && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
}
