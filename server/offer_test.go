package server

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/relay"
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

func TestRelay_IsReadyForOtherGroupsWhileOneIsWithheld(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	n := start(t, cfg)
	n.group("shop")
	n.oldGroup("old")
	testwait.Until(t, "the old group is withheld", func() bool { return n.srv.pub.Withheld("old") != "" })
	if err := n.stop(); err != nil { // it may have served the group's empty first revision, and would go on with that
		t.Fatal(err)
	}
	n = start(t, cfg)
	startRelay := func(id string, upstream net.Addr, groups ...string) *relay.Relay {
		r, err := relay.New(relay.Config{
			ID: id, Upstream: []string{upstream.String()}, Groups: groups, UpstreamInsecure: true, Insecure: true,
			Addr: "127.0.0.1:0", DataDir: t.TempDir(), ShutdownGrace: time.Second, Logger: cfg.Logger,
		})
		if err != nil {
			t.Fatal(err)
		}
		var running errgroup.Group
		running.Go(func() error { return r.Run(t.Context()) })
		t.Cleanup(func() {
			if err := running.Wait(); err != nil {
				t.Error(err)
			}
		})
		return r
	}
	both := startRelay("both", n.srv.XDSAddr())
	below, alone := startRelay("below", both.Addr()), startRelay("alone", n.srv.XDSAddr(), "old")
	testwait.Until(t, "the relays with another group are ready", func() bool { return both.Ready() == nil && below.Ready() == nil })
	testwait.Until(t, "the relay without one says why it is not", func() bool { return strings.Contains(fmt.Sprint(alone.Ready()), "withhold group old") })

	old, _ := n.srv.State().Group("old")
	n.accept(old)
	testwait.Until(t, "it is ready once the group is served", func() bool { return alone.Ready() == nil })
	testwait.Until(t, "no group is listed as withheld", func() bool {
		groups, err := servedGroups{n.srv}.Groups()
		return err == nil && !slices.ContainsFunc(groups, (*musterv1.RelayedGroup).GetWithheld)
	})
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
