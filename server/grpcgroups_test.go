package server

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/testwait"
)

func TestCluster_EveryServerTellsRelaysOfGRPCClients(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	first := c.nodes[0]
	first.group("mesh")
	first.group("plain")
	first.dataPlane("gateway", "plain")
	first.dataPlane("client", "mesh", func(_ *adsClient, n *corev3.Node) { n.UserAgentName = "gRPC Go" })
	for _, n := range c.nodes {
		testwait.Until(t, "only the group with a gRPC client is listed with one", func() bool {
			groups, _ := servedGroups{n.srv}.Groups()
			listed := map[string]bool{}
			for _, g := range groups {
				listed[g.GetId()] = g.GetGrpcClients()
			}
			return listed["mesh"] && !listed["plain"]
		})
	}
}
