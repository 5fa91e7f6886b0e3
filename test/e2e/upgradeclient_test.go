//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/test/e2e/control"
)

// TestUpgrade_GoClientAgainstThePreviousRelease uses package client while the first server is killed.
func TestUpgrade_GoClientAgainstThePreviousRelease(t *testing.T) {
	t.Parallel()
	binary := previousRelease(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cluster, err := control.StartCluster(ctx, binary, t.TempDir(), 3)
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	c, err := client.Dial(ctx, client.Config{Servers: cluster.AdminAddrs, APIKey: cluster.Key})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	// On a busy machine an election can outlast the client's retries.
	must := func(call func() error) {
		t.Helper()
		err := call()
		for errors.Is(err, client.ErrUnavailable) && ctx.Err() == nil {
			err = call()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	objects := func(text string) []*musterv1.Resource {
		file, problems := resource.DecodeFile("test.yaml", []byte(text))
		must(problems.Err)
		return file.Resources
	}
	must(func() error {
		_, err := musterv1.NewAdminServiceClient(c).CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "edge", Name: "edge"}, RequestId: "create"})
		return err
	})
	must(func() error {
		_, err := c.Apply(ctx, "edge", objects("consumers: [{username: a}, {username: b}]"), client.Options{})
		return err
	})
	cluster.Members[0].Kill()

	wanted := objects("consumers: [{username: a}, {username: c}]")
	var before, after, done *musterv1.CommitResponse
	must(func() (err error) { before, err = c.Diff(ctx, "edge", wanted); return err })
	must(func() (err error) { done, err = c.Sync(ctx, "edge", wanted, client.Options{}); return err })
	must(func() (err error) { after, err = c.Diff(ctx, "edge", wanted); return err })
	if got := fmt.Sprint(len(before.GetChanges()), done.GetRevision(), len(after.GetChanges())); got != "2 2 0" {
		t.Errorf("changes before, the revision and changes after: %s", got)
	}
	must(func() error {
		_, err := c.Wait(ctx, &musterv1.WaitRequest{Group: "edge", MinDataPlanes: new(uint32(0))}, nil)
		return err
	})
}
