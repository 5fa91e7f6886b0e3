package snapshot

import (
	"testing"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestSet_EnvoysGetUnshardedLimitsBesideShards(t *testing.T) {
	const configs, shard, all = wire.ExtensionConfigType, wire.LimitShardPrefix + "00", wire.LimitShardPrefix + "all"
	unsharded := []Upsert{put(configs, "limit-count", "1"), put(configs, "limit-count-429", "1")}
	s := Empty("g", 1)
	for i, step := range []struct {
		name           string
		upsert         []Upsert
		remove         []compile.Key
		envoy, gateway string // the changes that each view gets
	}{
		{name: "no shards", upsert: unsharded, envoy: "+limit-count +limit-count-429 +limits/all", gateway: "+limit-count +limit-count-429"},
		{name: "raised", upsert: []Upsert{put(configs, shard, "1"), put(configs, all, "1")}, remove: []compile.Key{key(configs, "limit-count"), key(configs, "limit-count-429")},
			envoy: "+limit-count +limit-count-429 +limits/00 +limits/all", gateway: "+limits/00 +limits/all -limit-count -limit-count-429"},
		{name: "another filter", upsert: []Upsert{put(configs, "csrf", "1")}, envoy: "+csrf", gateway: "+csrf"},
		{name: "a shard", upsert: []Upsert{put(configs, shard, "2")}, envoy: "+limit-count +limit-count-429 +limits/00", gateway: "+limits/00"},
		{name: "lowered", upsert: unsharded, remove: []compile.Key{key(configs, shard), key(configs, all)},
			envoy: "+limit-count +limit-count-429 +limits/all -limits/00", gateway: "+limit-count +limit-count-429 -limits/00 -limits/all"},
		{name: "a limit without shards", upsert: []Upsert{put(configs, "limit-count", "2")}, envoy: "+limit-count +limits/all", gateway: "+limit-count"},
	} {
		before := s
		s = s.Apply(wire.NewVersion(1, uint64(i+1)), step.upsert, step.remove)
		for view, want := range map[View]string{{Envoy: true, ShardedChains: true, UnshardedChains: true}: step.envoy, {}: step.gateway} {
			if got := changes(s.Set(configs, view).Changes(before.Set(configs, view))); got != want {
				t.Errorf("%s, Envoy %t: got %q, want %q", step.name, view.Envoy, got, want)
			}
		}
		current := View{Envoy: true, ShardedChains: s.ShardsLimits(), UnshardedChains: !s.ShardsLimits()}
		if s.Set(configs, current) != s.Set(configs, View{}) {
			t.Errorf("%s: limits were derived for an Envoy without older chains", step.name)
		}
	}
}
