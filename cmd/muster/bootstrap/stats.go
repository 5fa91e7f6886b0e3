package bootstrap

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	metricsv3 "github.com/envoyproxy/go-control-plane/envoy/config/metrics/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/wire"
)

// defaultFlush is Envoy's own stats_flush_interval.
const defaultFlush = 5 * time.Second

// certificateGauges are the expiry times of a listener's certificates. Envoy would keep that of a deleted
// certificate for as long as the listener.
const certificateGauges = `listener\..*\.ssl\.certificate\..*`

// FlushesOnAdmin reports whether Envoy flushes its statistics only when its admin interface is asked for some, which
// its agent must then do. An interval or a sink of the operator's keeps Envoy's timer.
func (e Envoy) FlushesOnAdmin() bool {
	for key := range e.ownConfig() {
		switch strings.ToLower(strings.ReplaceAll(key, "_", "")) {
		case "statsflushinterval", "statsevictioninterval", "statssinks":
			return false
		}
	}
	return e.Supervised && e.StatsFlushInterval == 0
}

func (e Envoy) ownConfig() (own map[string]any) {
	_ = yaml.Unmarshal([]byte(e.ConfigYAML), &own) // Envoy says what is wrong with it
	return own
}

// boundStats makes Envoy drop idle series of request metrics and rollouts, and asks for a limit on the former.
func (e Envoy) boundStats(b *bootstrapv3.Bootstrap) {
	b.Node.Metadata.Fields[wire.MetadataMaxSeries] = structpb.NewNumberValue(float64(cmp.Or(e.MetricsMaxSeries, node.MetricsMaxSeries)))
	b.StatsConfig = &metricsv3.StatsConfig{StatsMatcher: &metricsv3.StatsMatcher{StatsMatcher: &metricsv3.StatsMatcher_ExclusionList{
		ExclusionList: &matcherv3.ListStringMatcher{Patterns: []*matcherv3.StringMatcher{{
			MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: certificateGauges}},
		}}},
	}}}
	if e.FlushesOnAdmin() {
		b.StatsFlush = &bootstrapv3.Bootstrap_StatsFlushOnAdmin{StatsFlushOnAdmin: true}
	}
	// Envoy merges the seconds and the nanoseconds of two durations separately, so only one side may have each.
	own := e.ownConfig()
	ownFlush := durationOf(own["stats_flush_interval"]) + durationOf(own["statsFlushInterval"])
	if ownFlush == 0 && e.StatsFlushInterval > 0 {
		b.StatsFlushInterval = durationpb.New(e.StatsFlushInterval)
	}
	if cmp.Or(ownFlush, e.StatsFlushInterval) > defaultFlush {
		b.Node.Metadata.Fields[wire.MetadataSlowStats] = structpb.NewBoolValue(true)
	}
	if own["stats_eviction_interval"] != nil || own["statsEvictionInterval"] != nil {
		return
	}
	// Envoy does not start unless this is a multiple of the flush interval, in whole milliseconds.
	flush := max(cmp.Or(ownFlush, e.StatsFlushInterval, defaultFlush).Truncate(time.Millisecond), time.Millisecond)
	flushes := (cmp.Or(e.MetricsIdleTime, node.MetricsIdleTime) + flush - 1) / flush
	b.StatsEviction = &bootstrapv3.Bootstrap_StatsEvictionInterval{StatsEvictionInterval: durationpb.New(flushes * flush)}
}

// durationOf reads a duration in one of Envoy's forms, `1.5s` or `{seconds: 1, nanos: 500000000}`. Anything else is 0.
func durationOf(v any) time.Duration {
	var d time.Duration
	switch v := v.(type) {
	case string:
		d, _ = time.ParseDuration(v)
	case map[string]any:
		seconds, _ := time.ParseDuration(fmt.Sprint(v["seconds"], "s"))
		nanos, _ := time.ParseDuration(fmt.Sprint(v["nanos"], "ns"))
		d = seconds + nanos
	}
	return d
}
