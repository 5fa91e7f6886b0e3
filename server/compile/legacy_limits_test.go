package compile_test

import (
	"fmt"
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
)

func TestUnshardedLimits_AreThoseOfTheLevelBelow(t *testing.T) {
	file := "routes:\n"
	for i := range 60 { // some shards get both statuses
		file += fmt.Sprintf("- {id: r%d, uri: /%[1]d, upstream: {nodes: {'10.0.0.1:80': 1}}, plugins: {limit-count: {count: 2%[1]d, time_window: 9, rejected_code: %d}}}\n", i, []int{503, 429}[i%2])
	}
	compiled := func(at level.Level) []compile.Resource {
		view, _ := commitText(t, uint32(at), "limits", []byte(file))
		_, delta, _ := compile.Full(view)
		return delta.Upsert
	}
	// contents lists the settings and the descriptors of the filters.
	contents := func(resources []compile.Resource) (all []string) {
		for _, r := range resources {
			if r.Name != "limit-count" && r.Name != "limit-count-429" {
				continue
			}
			limits := &localratelimitv3.LocalRateLimit{}
			if err := message(t, r).(*corev3.TypedExtensionConfig).GetTypedConfig().UnmarshalTo(limits); err != nil {
				t.Fatal(err)
			}
			for _, d := range limits.GetDescriptors() {
				all = append(all, fmt.Sprint(r.Name, d))
			}
			limits.Descriptors = nil
			all = append(all, fmt.Sprint(r.Name, limits))
		}
		slices.Sort(all)
		return all
	}
	var shards [][]byte
	for _, r := range compiled(level.LimitShards.Level()) {
		if plugin.IsLimitShard(r.Name) {
			shards = append(shards, r.Body)
		}
	}
	want := contents(compiled(level.LimitShards.Level() - 1))
	if diff := cmp.Diff(want, contents(compile.UnshardedLimits(shards))); diff != "" || len(want) != 62 {
		t.Errorf("%d entries, differences:\n%s", len(want), diff)
	}
}
