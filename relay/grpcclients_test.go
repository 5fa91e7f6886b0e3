package relay

import (
	"testing"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

func TestRelay_HoldsGRPCResourcesInAdvance(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		client  string // where the group's first gRPC client connects
		setting bool
	}{
		{name: "a client at the server", client: "server"},
		{name: "a client at another relay", client: "other"},
		{name: "a client at the relay above", client: "above"},
		{name: "the setting", setting: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newCentre(t)
			for _, group := range []string{"edge", "plain"} {
				c.group(group, nil)
				c.service(group, "s", 80)
			}
			above, other := newRelay(t, "above", []string{c.addr()}), newRelay(t, "other", []string{c.addr()})
			l, dir := newLink(t, above.addr()), t.TempDir()
			start := func() *testRelay {
				return newRelay(t, "r", []string{l.addr()}, func(cfg *Config) { cfg.DataDir, cfg.GRPCClients = dir, test.setting })
			}
			r := start()
			testwait.Until(t, "it serves", func() bool { return r.groups.serves("edge", false) && r.groups.serves("plain", false) })
			if test.client != "" {
				addr := map[string]string{"server": c.addr(), "other": other.addr(), "above": above.addr()}[test.client]
				newPlane(t, "client", "edge", []string{addr}, func(cfg *dataplane.Config) {
					cfg.Metadata = map[string]any{wire.MetadataClient: wire.ClientGRPC}
				})
			}
			testwait.Until(t, "it holds the resources", func() bool { return r.groups.serves("edge", true) })
			l.set(true, false)
			r.stop(t)
			r = start()
			testwait.Until(t, "it has them on disk", func() bool { return r.groups.serves("edge", true) })
			groups, err := r.groups.Groups()
			if err != nil {
				t.Fatal(err)
			}
			for _, g := range groups {
				if want := g.GetId() == "edge" || test.setting; g.GetGrpcClients() != want {
					t.Errorf("group %s is listed with gRPC clients: %v, want %v", g.GetId(), g.GetGrpcClients(), want)
				}
			}
		})
	}
}
