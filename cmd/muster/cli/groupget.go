package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// groupObject is an object in the output of get for several groups.
type groupObject struct {
	Variant string `json:"variant"`
	// State is "stored", or what a running rollout does to the object: "staged" or "staged deletion".
	State  string          `json:"state"`
	Object json.RawMessage `json:"object"`

	resourceRow `json:"-"`
	// compared is the key under which the groups' objects are compared.
	compared resource.Key
}

// getInGroups prints the objects that list returns for each group. If named is not zero, it prints only that object, which
// some group must have.
func getInGroups(ctx context.Context, c *client, groups *groupFlags, named resource.Key, list func(*client) ([]*musterv1.StoredResource, error)) error {
	var mu sync.Mutex
	found := map[*groupRun][]groupObject{}
	job, err := readGroups(ctx, c, groups, parallelCalls, func(g *groupRun) error {
		objects, err := g.listObjects(ctx, named, list)
		g.succeed(resultFound)
		if len(objects) == 0 {
			g.succeed(resultAbsent)
		}
		mu.Lock()
		defer mu.Unlock()
		found[g] = objects
		return err
	})
	if err != nil {
		return err
	}
	variants := promote.Variants(plugin.EnvironmentOf, each(job.runs, func(g *groupRun) promote.Objects {
		objects := promote.Objects{}
		for _, o := range found[g] {
			objects[o.compared] = o.GetResource()
		}
		return objects
	}))
	for i, g := range job.runs {
		for j, o := range found[g] {
			found[g][j].Variant = variants[i][o.compared]
		}
		if g.row.OK && g.App.Output == "json" {
			err = errors.Join(err, g.App.Print(append([]groupObject{}, found[g]...), nil))
		}
	}
	if named != (resource.Key{}) && !slices.ContainsFunc(job.runs, func(g *groupRun) bool { return g.row.Result != resultAbsent }) {
		err = inNoGroup(named)
	}
	return job.finish(ctx, err, func(t *cmdline.Table) {
		t.Header("GROUP", "RESOURCE", "REVISION", "VARIANT", "STATE", "LABELS", "SUMMARY")
		for _, g := range job.runs {
			if len(found[g]) == 0 {
				t.Row(g.Group, "-", "-", "-", g.row.Result, "-", "-")
			}
			names := display.Objects(found[g], func(o groupObject) *musterv1.Resource { return o.GetResource() }).Or(g.namer(ctx, g.Group))
			for _, o := range found[g] {
				t.Row(g.Group, resource.KindName(o.key.Kind)+"/"+o.label, rev(o.GetRevision()), o.Variant, o.State,
					cmdline.OrDash(joinLabels(owner.Labels(o.GetResource()))), resourceSummary(o.GetResource(), o.GetSummary(), names))
			}
		}
	})
}

// listObjects returns the objects of getInGroups in one group, without their variants.
func (g *groupRun) listObjects(ctx context.Context, named resource.Key, list func(*client) ([]*musterv1.StoredResource, error)) (objects []groupObject, _ error) {
	stored, err := list(g.client)
	deleted := false
	if named != (resource.Key{}) && status.Code(err) == codes.NotFound {
		stable, _ := g.findStable(ctx, named, nil)
		if stable == nil {
			return nil, nil
		}
		stored, err, deleted = []*musterv1.StoredResource{stable}, nil, true
	}
	if err != nil || len(stored) == 0 {
		return nil, err
	}
	running, err := g.RunningRollout(ctx)
	if err != nil {
		return nil, err
	}
	stateOf := promote.States(running)
	for _, row := range resourceRows(stored, nil, g.namer(ctx, g.Group)) {
		o := groupObject{State: stateOf(row.key, deleted), resourceRow: row, compared: cmp.Or(named, row.key)}
		if o.State != promote.Stored {
			g.row.Rollout = running.GetId()
		}
		if o.Object, err = cmdline.MessageJSON(row.StoredResource); err != nil {
			return nil, err
		}
		objects = append(objects, o)
	}
	return objects, nil
}

// inNoGroup is the error for an object that a command on several groups has not found anywhere.
func inNoGroup(key resource.Key) error {
	return &cmdline.Failure{Err: fmt.Errorf("%s exists in none of the groups", key), Code: cmdline.ExitNotFound, Try: "muster get " + resource.KindPlural(key.Kind) + " -A"}
}
