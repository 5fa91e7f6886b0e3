package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRollout_IsStartedSteeredAndAwaited(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	m, c := startOne(t)
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sync := func(opts client.Options, version int, ids ...string) (*musterv1.CommitResponse, error) {
		text := "services:\n"
		for _, id := range ids {
			text += fmt.Sprintf("- {id: %s, name: %[1]s, upstream: {nodes: [{host: 10.0.0.%d, port: 80}]}}\n", id, version)
		}
		return c.Sync(ctx, "edge", objects(t, "%s", text), opts)
	}
	start := func(opts client.Options, version int, ids ...string) uint64 {
		t.Helper()
		resp, err := sync(opts, version, ids...)
		if resp.GetRollout() == 0 {
			t.Fatalf("no rollout started: %v", err)
		}
		return resp.GetRollout()
	}
	steer := func(action musterv1.RolloutAction) func(*musterv1.GetRolloutResponse) {
		return func(resp *musterv1.GetRolloutResponse) {
			_, err := musterv1.NewRolloutServiceClient(c).ChangeRollout(ctx, &musterv1.ChangeRolloutRequest{
				Group: "edge", Id: resp.GetRollout().GetId(), Action: action, Message: "by the test",
			})
			if err != nil && !errors.Is(err, client.ErrConflict) { // it may have ended meanwhile
				t.Error(err)
			}
		}
	}
	must(sync(client.Options{}, 1, "a", "b"))
	if _, err := c.WaitRollout(ctx, "edge", 0, nil); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("without a rollout: %v", err)
	}
	defer background(t, func(ctx context.Context) error {
		return dataplane.Subscribe(ctx, dataplane.Config{
			Servers: []string{m.XDSAddr().String()}, Insecure: true, Group: "edge", NodeID: "gw",
			Handler: dataplane.HandlerFunc(func(context.Context, *dataplane.Update) error { return nil }),
		})
	})()
	must(c.Wait(ctx, &musterv1.WaitRequest{Group: "edge"}, nil))

	staged := client.Options{Rollout: "50%:approve"}
	id := start(staged, 2, "a", "b")
	if _, err := sync(client.Options{}, 3, "a", "b"); !errors.Is(err, client.ErrConflict) {
		t.Errorf("a write to staged objects: %v", err)
	}
	// After an error with an unknown outcome the call is repeated, and must wait for the same rollout.
	if resp, err := sync(staged, 2, "a", "b"); resp.GetRollout() != id {
		t.Errorf("a repeated Sync: %v, %v", resp, err)
	}
	for text, want := range map[string]uint64{
		"services: [{id: a, name: a, upstream: {nodes: [{host: 10.0.0.2, port: 80}]}}]": id,
		"services: []": 0,
	} {
		if resp, err := c.Apply(ctx, "edge", objects(t, "%s", text), staged); err != nil || resp.GetRollout() != want {
			t.Errorf("Apply of %s: %v, %v", text, resp, err)
		}
	}
	brief, cancel := context.WithCancel(ctx)
	defer cancel()
	if last, err := c.WaitRollout(brief, "edge", id, func(*musterv1.GetRolloutResponse) { cancel() }); !errors.Is(err, context.Canceled) || last.GetRollout().GetId() != id {
		t.Errorf("a canceled wait: %v, %v", last, err)
	}
	last, err := c.WaitRollout(ctx, "edge", id, steer(musterv1.RolloutAction_ROLLOUT_ACTION_ABORT))
	if !errors.Is(err, client.ErrReverted) || last.GetRollout().GetReason() != "by the test" {
		t.Errorf("an abort: %v, %v", last, err)
	}
	must(c.WaitRollout(ctx, "edge", start(staged, 2, "a", "b"), steer(musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE)))

	// The objects equal the candidate, so Now must keep both its change of a and its deletion of b.
	id = start(staged, 3, "a")
	must(sync(client.Options{Now: true}, 3, "a"))
	if _, err := c.WaitRollout(ctx, "edge", id, nil); !errors.Is(err, client.ErrReverted) {
		t.Errorf("after Now: %v", err)
	}
	resp, err := sync(client.Options{DryRun: true}, 3, "a")
	if err != nil || slices.ContainsFunc(resp.GetChanges(), func(c *musterv1.ResourceChange) bool {
		return c.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
	}) {
		t.Errorf("after Now, the group differs from the objects: %v, %v", resp, err)
	}

	// The group's plan stages a write without options, but not one with "none".
	must(musterv1.NewAdminServiceClient(c).UpdateGroup(ctx, &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: "edge", Rollout: "50%:approve"}, UpdateMask: []string{"rollout"},
	}))
	if resp, err := sync(client.Options{Rollout: "none"}, 4, "a"); err != nil || resp.GetRollout() != 0 {
		t.Errorf("with none: %v, %v", resp, err)
	}
	start(client.Options{}, 5, "a")
}

func TestRollout_TheGroupsPlanDoesNotDelayAController(t *testing.T) {
	t.Parallel()
	_, c := startOne(t)
	admin, manager := musterv1.NewAdminServiceClient(c), "ingress"
	group := &musterv1.Group{Id: "k8s", Type: "api7_ingress_controller", Rollout: "50%:approve"}
	if _, err := admin.CreateGroup(t.Context(), &musterv1.CreateGroupRequest{Group: group}); err != nil {
		t.Fatal(err)
	}
	group.ManagedBy = &manager
	if _, err := admin.UpdateGroup(t.Context(), &musterv1.UpdateGroupRequest{Group: group, UpdateMask: []string{"managed_by"}}); err != nil {
		t.Fatal(err)
	}
	changes := puts(objects(t, "services: [{name: a, upstream: {nodes: [{host: 10.0.0.1, port: 80}]}}]"))
	if resp, err := c.Commit(t.Context(), &musterv1.CommitRequest{Group: "k8s", Manager: manager, Changes: changes}); err != nil || resp.GetRollout() != 0 {
		t.Errorf("%v, %v", resp, err)
	}
}
