package compile

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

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
		for rest := r.Body; len(rest) > 0; {
			number, _, size := protowire.ConsumeField(rest)
			if size < 0 {
				break
			}
			if number == clusterHealthChecks || number == clusterOutlierDetection {
				checked++
				return false
			}
			rest = rest[size:]
		}
		unchecked++
		return false
	}
	prefix := outKey(Key{TypeURL: wire.ClusterType})
	c.out.Root().WalkPrefix(prefix, visit)
	c.raw.Root().WalkPrefix(prefix, visit)
	return checked, unchecked
}

// DescribeNode sets the source of a node's cluster, and masks the address if it may come from a secret. v must be
// the view that c was compiled from.
func (c *Compiled) DescribeNode(v state.View, n *musterv1.DownNodeStatus) {
	cluster := c.effective(Key{wire.ClusterType, n.GetCluster()})
	if strings.HasPrefix(n.GetCluster(), plugin.CalloutPrefix) && !withoutSecrets(v, cluster) { // its name has the host
		n.Cluster, n.Address = plugin.CalloutPrefix+masked, masked
	}
	if cluster != nil {
		n.Source, n.SourceName = sourceOf(v, cluster)
		n.Address = publicAddress(v, cluster, n.GetAddress())
		return
	}
	// Only a plugin's cluster can have a secret address, and nothing is left to tell.
	ofObjects := []string{serviceCluster(""), upstreamCluster(""), routeCluster(""), streamCluster("")}
	if n.GetAddress() != "" && !slices.ContainsFunc(ofObjects, func(prefix string) bool { return strings.HasPrefix(n.GetCluster(), prefix) }) {
		n.Address = masked
	}
}

// withoutSecrets reports whether a resource, which may be nil, comes from an object that refers to no secret.
func withoutSecrets(v state.View, r *Resource) bool {
	return r != nil && slices.ContainsFunc(r.Origins, func(key resource.Key) bool {
		e, found := v.Get(key)
		return found && len(resource.SecretRefs(e.Resource)) == 0
	})
}
