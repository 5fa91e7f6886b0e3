package cli

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestDependencyLines_NameEachServiceOnce(t *testing.T) {
	now := time.Unix(1000, 0)
	a := &cmdline.App{Env: cmdline.Env{Now: func() time.Time { return now }}}
	redis := func(cause string, ago time.Duration) []*musterv1.FailingDependency {
		return []*musterv1.FailingDependency{{Group: "shop", Kind: "redis", Address: "r:6379", Cause: cause, Since: timestamppb.New(now.Add(-ago))}}
	}
	got := slices.Concat(dependencyLines(a.Env, []*musterv1.DataPlane{
		{Id: "a", FailingDependencies: redis("timeout", time.Second)}, {Id: "b"}, {Id: "c", FailingDependencies: redis("refused", 30*time.Second)},
	}), serverDependencyLines(a.Env, redis("sealed", 0)))
	want := []string{"redis r:6379 is failing for a and c (since 30s ago): refused", "redis r:6379 is failing for group shop (since now): sealed"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDependencyLines_AddUpDroppedLines(t *testing.T) {
	now := time.Unix(1000, 0)
	dropped := func(lines uint64) []*musterv1.FailingDependency {
		return []*musterv1.FailingDependency{{Kind: "log", Address: "stdout", Cause: "broken pipe", Since: timestamppb.New(now), DroppedLines: lines}}
	}
	got := dependencyLines(cmdline.Env{Now: func() time.Time { return now }}, []*musterv1.DataPlane{
		{Id: "a", FailingDependencies: dropped(5)}, {Id: "b", FailingDependencies: dropped(7)},
	})
	if want := []string{"log stdout is failing for a and b (since now): broken pipe; dropped lines: 12"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDependencyLines_TellOverloadFromAFailingService(t *testing.T) {
	now := time.Unix(1000, 0)
	lacks := func(kind, resource string) []*musterv1.FailingDependency {
		return []*musterv1.FailingDependency{{Kind: kind, Address: resource, Cause: "raise it", Since: timestamppb.New(now.Add(-time.Second))}}
	}
	got := dependencyLines(cmdline.Env{Now: func() time.Time { return now }}, []*musterv1.DataPlane{
		{Id: "a", FailingDependencies: lacks("gateway", "descriptors")}, {Id: "b", FailingDependencies: lacks("gateway", "descriptors")},
		{Id: "c", FailingDependencies: lacks("envoy", "memory")},
	})
	want := []string{"a and b reached the limit on descriptors (since 1s ago): raise it", "c reached the limit on memory (since 1s ago): raise it"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDependencyLines_AdviseOnceOnRegistries(t *testing.T) {
	now := time.Unix(1000, 0)
	unknown := func(query string) *musterv1.FailingDependency {
		return &musterv1.FailingDependency{Kind: "discovery", Address: query, Cause: "the registry lists no instance", Since: timestamppb.New(now)}
	}
	got := dependencyLines(cmdline.Env{Now: func() time.Time { return now }}, []*musterv1.DataPlane{
		{Id: "a", FailingDependencies: []*musterv1.FailingDependency{unknown("consul:orders"), unknown("consul:stock")}},
	})
	if len(got) != 3 || got[0] != "discovery consul:orders is failing for a (since now): the registry lists no instance" || !strings.Contains(got[2], "service_name") {
		t.Errorf("got %q", got)
	}
}
