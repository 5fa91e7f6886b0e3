package bootstrap

import (
	"testing"
	"time"

	"github.com/musterhq/muster/wire"
)

// Envoy does not start unless the eviction interval is a multiple of the flush interval.
func TestEnvoy_EvictionFitsTheFlushInterval(t *testing.T) {
	for _, c := range []struct {
		e            Envoy
		flush, evict time.Duration
	}{
		{Envoy{}, 0, time.Hour},
		{Envoy{MetricsIdleTime: 31 * time.Second}, 0, 35 * time.Second},
		{Envoy{StatsFlushInterval: 299 * time.Second}, 299 * time.Second, 13 * 299 * time.Second},
		{Envoy{ConfigYAML: "{stats_flush_interval: 7s}"}, 0, 3605 * time.Second},
		{Envoy{ConfigYAML: `{"statsFlushInterval": "0.7009s"}`, MetricsIdleTime: time.Second}, 0, 1400 * time.Millisecond},
		{Envoy{ConfigYAML: "stats_flush_interval: {seconds: 7}", StatsFlushInterval: 1500 * time.Millisecond}, 0, 3605 * time.Second},
		{Envoy{ConfigYAML: "{stats_flush_interval: 0.7s, stats_eviction_interval: 7s}"}, 0, 0},
		{Envoy{ConfigYAML: "{"}, 0, time.Hour},
	} {
		c.e.Group, c.e.NodeID, c.e.Servers = "g", "n", []string{"127.0.0.1:7943"}
		b := read(t, c.e)
		_, slow := b.GetNode().GetMetadata().GetFields()[wire.MetadataSlowStats]
		if slow != (c.evict > time.Hour) { // in these cases, only a long flush interval makes it so
			t.Errorf("%+v: slow is %t", c.e, slow)
		}
		if flush, evict := b.GetStatsFlushInterval().AsDuration(), b.GetStatsEvictionInterval().AsDuration(); flush != c.flush || evict != c.evict {
			t.Errorf("%+v: flush %v and eviction %v, want %v and %v", c.e, flush, evict, c.flush, c.evict)
		}
	}
}

func TestEnvoy_HasNoTimerBelowAnAgentUnlessTheOperatorWantsOne(t *testing.T) {
	for _, c := range []struct {
		e     Envoy
		timer bool
	}{
		{Envoy{}, true},
		{Envoy{Supervised: true}, false},
		{Envoy{Supervised: true, ConfigYAML: "{stats_config: {use_all_default_tags: true}}"}, false},
		{Envoy{Supervised: true, StatsFlushInterval: 5 * time.Second}, true},
		{Envoy{Supervised: true, ConfigYAML: `{"statsFlushInterval": "5s"}`}, true},
		{Envoy{Supervised: true, ConfigYAML: "{stats_eviction_interval: 60s}"}, true},
		{Envoy{Supervised: true, ConfigYAML: "{stats_sinks: [{name: envoy.stat_sinks.statsd}]}"}, true},
	} {
		c.e.Group, c.e.NodeID, c.e.Servers = "g", "n", []string{"127.0.0.1:7943"}
		if got := !read(t, c.e).GetStatsFlushOnAdmin(); got != c.timer {
			t.Errorf("%+v: timer is %t", c.e, got)
		}
	}
}
