package xds

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func TestNeedAgent_NamesUpstreamsThatFollowARegistry(t *testing.T) {
	for want, origins := range map[string][]resource.Key{
		"discovery on service/shop":                                   {{Kind: musterv1.Kind_KIND_SERVICE, ID: "shop"}},
		"discovery on service/shop, discovery on service/shop/canary": nil, // below a relay
	} {
		var secrets []snapshot.Upsert
		for _, id := range []string{"service/shop/0123abcd", "service/shop/canary/4567abcd"} {
			secrets = append(secrets, snapshot.Upsert{Key: compile.Key{TypeURL: wire.SecretType, Name: wire.ExtensionSecrets + "discovery/" + id}, Origins: origins})
		}
		got := needAgent(snapshot.Empty("g", 1).Apply(wire.Version{Epoch: 1, Revision: 1}, secrets, nil))
		if !slices.Equal(got, []string{"no agent runs " + want + "; see " + manual.URL("docs/operate/agent-plugins.md")}) {
			t.Errorf("got %q, want one that names %s", got, want)
		}
	}
}
