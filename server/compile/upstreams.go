package compile

import (
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	nodereport "github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// Field numbers of envoy.config.cluster.v3.Cluster.
const (
	clusterHealthChecks     protowire.Number = 8
	clusterOutlierDetection protowire.Number = 19
)

// CountUpstreams counts the clusters with and without health checks, active or passive.
func (c *Compiled) CountUpstreams() (checked, unchecked uint32) {
	visit := func(_ []byte, r *Resource) bool {
		switch {
		case strings.HasPrefix(r.Name, wire.InternalClusterPrefix):
		case hasField(r.Body, clusterHealthChecks, clusterOutlierDetection):
			checked++
		default:
			unchecked++
		}
		return false
	}
	prefix := outKey(Key{TypeURL: wire.ClusterType})
	c.out.Root().WalkPrefix(prefix, visit)
	c.raw.Root().WalkPrefix(prefix, visit)
	return checked, unchecked
}

// hasField reports whether an encoded message has one of the fields.
func hasField(body []byte, numbers ...protowire.Number) bool {
	for len(body) > 0 {
		number, _, size := protowire.ConsumeField(body)
		if size < 0 {
			break
		}
		if slices.Contains(numbers, number) {
			return true
		}
		body = body[size:]
	}
	return false
}

// DescribeNode sets the source of a node's cluster, and masks the address and the server name if they may come from a secret. v must be
// the view that c was compiled from. current says whether a data plane that reports the node has the clusters of c.
func (c *Compiled) DescribeNode(v state.View, n *musterv1.DownNodeStatus, current bool) {
	cluster := c.effective(Key{wire.ClusterType, n.GetCluster()})
	if cluster != nil {
		n.Source, n.SourceName = sourceOf(v, cluster)
	}
	if !withoutSecrets(v, cluster) {
		for i, text := range n.GetProbeErrors() {
			n.ProbeErrors[i] = nodereport.WithoutServerName(text)
		}
	}
	// Only a plugin's cluster can have a secret address.
	ofObjects := []string{serviceCluster(""), upstreamCluster(""), routeCluster(""), streamCluster("")}
	switch {
	case strings.HasPrefix(n.GetCluster(), plugin.CalloutPrefix) && !withoutSecrets(v, cluster): // its name has the host
		n.Cluster, n.Address = plugin.CalloutPrefix+masked, masked
	case n.GetAddress() == "", slices.ContainsFunc(ofObjects, func(prefix string) bool { return strings.HasPrefix(n.GetCluster(), prefix) }):
	case cluster == nil || !c.explains(v, cluster, n.GetAddress(), current):
		n.Address = masked
	}
}

// explains reports whether a cluster's public nodes account for a reported address. Data planes report what
// names resolve to, and may still have the previous value of a secret.
func (c *Compiled) explains(v state.View, cluster *Resource, address string, current bool) bool {
	nodes, _ := c.publicNodes(v, cluster) // none if it cannot be decoded
	reported, _ := netip.ParseAddrPort(address)
	var hasName, hasSecret bool
	for _, n := range nodes {
		literal, notIP := netip.ParseAddrPort(n.GetAddress())
		if notIP == nil && literal == reported {
			return true
		}
		hasName, hasSecret = hasName || notIP != nil, hasSecret || n.GetAddress() == masked
	}
	return current && hasName && !hasSecret
}

// withoutSecrets reports whether a resource, which may be nil, comes from an object that refers to no secret.
func withoutSecrets(v state.View, r *Resource) bool {
	return r != nil && slices.ContainsFunc(r.Origins, func(key resource.Key) bool {
		e, found := v.Get(key)
		return found && len(resource.SecretRefs(e.Resource)) == 0
	})
}
