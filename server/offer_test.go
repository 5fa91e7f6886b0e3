package server

import (
	"fmt"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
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

func TestOwners_TheDryRunOfABanNamesGRPCClients(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	n.group("mesh")
	n.dataPlane("client", "mesh", func(_ *adsClient, n *corev3.Node) { n.UserAgentName = "gRPC Go" })
	testwait.Until(t, "the client is known", func() bool { return n.srv.fleet.HasGRPCClients("mesh") })
	file, problems := resource.DecodeFile("ban.yaml", []byte(`global_rules: [{id: ban, labels: {muster/owner: platform}, plugins: {ip-restriction: {blacklist: [192.0.2.7]}}}]`))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	resp, err := n.admin.Commit(n.ctx(), &musterv1.CommitRequest{Group: "mesh", Owner: "platform", DryRun: true, Changes: []*musterv1.Change{put(file.Resources[0])}})
	if said := fmt.Sprint(resp.GetWarnings()); err != nil || !strings.Contains(said, "a proxyless gRPC client bypasses the gateway") {
		t.Errorf("the warnings are %s; %v", said, err)
	}
}
