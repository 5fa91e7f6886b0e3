package snapshot

import (
	"bytes"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func TestSet_OnlyEnvoysGetTheScriptOfCollectors(t *testing.T) {
	options, err := anypb.New(&httpv3.HttpProtocolOptions{})
	if err != nil {
		t.Fatal(err)
	}
	cluster := func(name string) Upsert {
		body, err := proto.Marshal(&clusterv3.Cluster{Name: name, TypedExtensionProtocolOptions: map[string]*anypb.Any{string(options.MessageName()): options}})
		if err != nil {
			t.Fatal(err)
		}
		return put(clusters, name, string(body))
	}
	const collector, callout = wire.CollectorPrefix + "http://a", wire.CalloutPrefix + "http://a"
	envoy := View{Envoy: true}

	without := Empty("g", 1).Apply(wire.NewVersion(1, 1), []Upsert{cluster(callout)}, nil)
	if without.Set(clusters, envoy) != without.Set(clusters, View{}) {
		t.Error("a set without collectors has a variant")
	}
	with := without.Apply(wire.NewVersion(1, 2), []Upsert{cluster(collector)}, nil)
	for _, view := range []View{{}, envoy} {
		for _, name := range []string{collector, callout} {
			r, found := with.Set(clusters, view).Get(name)
			if want := view.Envoy && name == collector; !found || bytes.Contains(r.Body, []byte(plugin.CollectorScript)) != want {
				t.Errorf("%s, Envoy %t: want the script: %t", name, view.Envoy, want)
			}
		}
	}

	later := with.Apply(wire.NewVersion(1, 3), []Upsert{put(clusters, "other", "1")}, nil)
	before, _ := with.Set(clusters, envoy).Get(collector)
	if after, _ := later.Set(clusters, envoy).Get(collector); after.Version != before.Version {
		t.Errorf("another cluster changed the collector's version from %s to %s", before.Version, after.Version)
	}
}
