package compile_test

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func TestUnshardedLimits_HaveTheLimitsOfAllShards(t *testing.T) {
	file := "routes:\n"
	for i := range 60 { // some shards get both statuses
		file += fmt.Sprintf("- {id: r%d, uri: /%[1]d, upstream: {nodes: {'10.0.0.1:80': 1}}, plugins: {limit-count: {count: 2%[1]d, time_window: 9, rejected_code: %d}}}\n", i, []int{503, 429}[i%2])
	}
	view, _ := commitText(t, "limits", []byte(file))
	_, delta, _ := compile.Full(view)
	var shards [][]byte
	for _, r := range delta.Upsert {
		if plugin.IsLimitShard(r.Name) {
			shards = append(shards, r.Body)
		}
	}
	var got, want []string
	for _, r := range compile.UnshardedLimits(shards) {
		limits := &localratelimitv3.LocalRateLimit{}
		if r.Name == wire.AllLimits {
			continue
		}
		if err := message(t, r).(*corev3.TypedExtensionConfig).GetTypedConfig().UnmarshalTo(limits); err != nil {
			t.Fatal(err)
		}
		status := max(limits.GetStatus().GetCode(), 429) // Envoy's default
		for _, d := range limits.GetDescriptors() {
			got = append(got, fmt.Sprintf("%s %d %d", r.Name, status, d.GetTokenBucket().GetMaxTokens()))
		}
	}
	for i := range 60 {
		want = append(want, fmt.Sprintf("%s 2%d", []string{"limit-count 503", "limit-count-429 429"}[i%2], i))
	}
	slices.Sort(got)
	slices.Sort(want)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// The servers of 0.7 mark the route configurations whose routes also work with the current scripts.
func TestRouteConfigurationForEnvoy_ReplacesOnlyMarkedScripts(t *testing.T) {
	old, err := os.ReadFile("plugin/testdata/cached_scripts/forward_auth.lua")
	if err != nil {
		t.Fatal(err)
	}
	script, _ := anypb.New(&luav3.LuaPerRoute{Override: &luav3.LuaPerRoute_SourceCode{
		SourceCode: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: string(old)}},
	}})
	for header, want := range map[string]bool{"x-muster-level-3-scripts": true, "x-other": false} {
		body, _ := proto.Marshal(&routev3.RouteConfiguration{
			RequestHeadersToRemove: []string{header}, TypedPerFilterConfig: map[string]*anypb.Any{wire.ForwardAuth: script},
		})
		if body, changed := compile.RouteConfigurationForEnvoy(body); changed != want || bytes.Contains(body, old) == want {
			t.Errorf("with %s: changed is %t, and the old script remains: %t", header, changed, bytes.Contains(body, old))
		}
	}
}
