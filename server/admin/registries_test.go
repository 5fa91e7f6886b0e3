package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/discovery"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// fullCompiler returns real compilations.
type fullCompiler struct{ fakeCompiler }

func (fullCompiler) Trial(_ context.Context, _ compile.Limit, _ *compile.Compiled, _, after *state.Group, _ []state.Change) (*compile.Compiled, resource.Problems, error) {
	compiled, _, problems := compile.Full(after.View())
	return compiled, problems, nil
}

func following(id, service string) *musterv1.Change {
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: id, DiscoveryType: "consul", ServiceName: service}}})
}

// storedGroup creates group g with a command that no check of the service has seen.
func storedGroup(t *testing.T, commit *musterv1.CommitCommand) *harness {
	t.Helper()
	h := newHarness(t)
	commit.Group = "g"
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: state.GroupLevel}}})
	if result := h.store.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}}); result.Err != nil {
		t.Fatal(result.Err)
	}
	return h
}

func TestCommit_LimitsTheUpstreamsThatFollowARegistry(t *testing.T) {
	var changes []*musterv1.Change
	for i := range discovery.MaxClusters + 1 {
		changes = append(changes, following(fmt.Sprint("u", i), "orders"))
	}
	h := storedGroup(t, &musterv1.CommitCommand{Changes: changes})
	h.svc.cfg.Compiler = fullCompiler{}
	h.commit(following("u0", "stock"))
	h.commit(del(musterv1.Kind_KIND_UPSTREAM, "u1"), del(musterv1.Kind_KIND_UPSTREAM, "u2"))
	h.commit(following("last", "orders"))
	copied := putsOf(t, `routes: [{id: r, uri: /, upstream_id: u0, timeout: {connect: 1}}]`)[0]
	for _, more := range []*musterv1.Change{following("more", "orders"), copied} {
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{more}})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "would have 1001 upstreams that follow a service registry, and the limit is 1000") {
			t.Errorf("%v: got %v", more, err)
		}
	}
}

func TestMaskDependencies_OfRegistries(t *testing.T) {
	long := strings.Repeat("a", 200)
	h := storedGroup(t, &musterv1.CommitCommand{
		Secrets: map[string]string{"$env://NAME": "hush", "$env://REDIS": "127.0.0.1"},
		Changes: append(putsOf(t, `routes: [{id: r, uri: /, desc: old, upstream: {discovery_type: consul, service_name: orders}, plugins: {
  limit-count: {count: 1, time_window: 1, policy: redis, redis_host: "$env://REDIS"},
  traffic-split: {rules: [{weighted_upstreams: [
    {upstream: {discovery_type: consul, service_name: "$env://NAME"}},
    {upstream: {discovery_type: nacos, service_name: orders, discovery_args: {namespace_id: "$env://NAME"}}},
    {upstream: {discovery_type: nacos, service_name: orders, discovery_args: {group_name: "$env://NAME"}}},
    {upstream: {discovery_type: nacos, service_name: orders, discovery_args: {group_name: shop}}}]}]}}}]`), following("long", long)),
	})
	g, _ := h.store.State().Group("g")
	const cause = "127.0.0.1 lists no instance"
	for reported, public := range map[string]bool{
		"registry http://127.0.0.1:8500": true, "registry resolv.conf": true,
		"discovery consul:orders": true, "discovery nacos:/shop/orders": true, "discovery others": true, "discovery consul:" + long[:121]: true,
		"discovery consul:hush": false, "discovery nacos:hush//orders": false, "discovery nacos:/hush/orders": false,
		"discovery consul:old": false, // the secret's previous value
		"redis 127.0.0.1:6379": false,
	} {
		kind, address, _ := strings.Cut(reported, " ")
		dp := &musterv1.DataPlane{FailingDependencies: []*musterv1.FailingDependency{{Kind: kind, Address: address, Cause: cause}}}
		maskDependencies(g, []*musterv1.DataPlane{dp})
		want := "***: lists no instance"
		if public {
			want = address + ": " + cause
		}
		if d := dp.GetFailingDependencies()[0]; d.GetAddress()+": "+d.GetCause() != want {
			t.Errorf("%s became %v, want %s", reported, d, want)
		}
	}
}

func TestIsRoutine_ExcludesQueriesToRegistries(t *testing.T) {
	entry := func(c *musterv1.Change) *state.Entry { return &state.Entry{Resource: c.GetPut()} }
	listed, old, next := entry(putsOf(t, `upstreams: [{id: u, nodes: {"10.0.0.1:80": 1}}]`)[0]), entry(following("u", "old")), entry(following("u", "new"))
	for _, c := range []state.Change{{Before: old, After: next}, {Before: listed, After: next}, {Before: old, After: listed}} {
		if isRoutine(c) {
			t.Errorf("the change from %v to %v would bypass a rollout", c.Before.Resource, c.After.Resource)
		}
	}
}
