package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/groupfile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

func groupApplyCommand(a *cmdline.App) *cobra.Command {
	var applier groupApplier
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Create and update the groups of a file; none is deleted",
		Long: `Create the groups of a file that do not exist, and update the others. Templates come first.
No group is deleted, and a field that the file leaves out keeps its value. The labels of an
entry replace all of the group's. FILE is YAML or JSON, or - for standard input:

  groups:
    - id: eu-1
      labels: {env: prod, region: eu}
      rollout: 25%:2m,100%
      min_data_planes: 2
    - id: acme
      labels: {env: tenant}
      quota: {objects: 5000, bytes: 10MiB, changes_per_minute: 60}
    - id: new-tenants
      labels: {env: tenant}
      template: platform

The other fields are name, description, image_tag, history_limit, managed_by, type and
control_plane_key_prefix, and in a quota compiled_bytes, deny_xds_resources and deny_code.`,
		Example: "  muster group apply groups.yaml --dry-run\n  muster group apply groups.yaml",
		Args:    cmdline.ExactArgs("FILE"),
	}
	cmd.Flags().BoolVar(&applier.dryRun, "dry-run", false, "show what would change, but change nothing")
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		entries, err := readGroupFile(a.Env, args[0])
		if err != nil {
			return err
		}
		if applier.client, err = connect(a); err != nil {
			return err
		}
		defer applier.Close()
		return applier.run(cmd.Context(), entries)
	}
	return cmd
}

// readGroupFile returns the valid entries of a file, templates first.
func readGroupFile(env cmdline.Env, name string) (entries []groupfile.Entry, err error) {
	var data []byte
	if name == "-" {
		data, err = io.ReadAll(env.Stdin)
	} else {
		data, err = os.ReadFile(env.Path(name))
	}
	if err != nil {
		return nil, &cmdline.UsageError{Err: err}
	}
	entries, problems := groupfile.Parse(name, data)
	if len(problems) > 0 {
		return nil, &apply.InvalidError{Problems: problems}
	}
	seen := map[string]bool{}
	for _, e := range entries {
		if invalid, ok := errors.AsType[*state.InvalidError](admin.CheckGroup(e.Group)); ok {
			problems = append(problems, e.Problem(invalid.Field, invalid.Reason))
		} else if seen[e.Group.GetId()] {
			problems = append(problems, e.Problem("id", fmt.Sprintf("group %s is in the file twice", e.Group.GetId())))
		}
		seen[e.Group.GetId()] = true
	}
	if len(problems) > 0 {
		return nil, &apply.InvalidError{Problems: problems}
	}
	rank := func(e groupfile.Entry) int { return -min(1, len(e.Group.GetTemplate())) }
	slices.SortStableFunc(entries, func(a, b groupfile.Entry) int { return rank(a) - rank(b) })
	return entries, nil
}

// appliedGroup is a row of `group apply`.
type appliedGroup struct {
	Group string `json:"group"`
	// Result is created, updated, unchanged or failed.
	Result        string   `json:"result"`
	Changes       []string `json:"changes"`
	RemovedLabels []string `json:"removed_labels"`
	Error         string   `json:"error,omitempty"`
}

// groupApplier makes groups match their entries. Every step compares first, so a repeated command finishes an interrupted one.
type groupApplier struct {
	*client
	dryRun bool
}

func (g *groupApplier) run(ctx context.Context, entries []groupfile.Entry) error {
	list, err := g.ListGroups(ctx, &musterv1.ListGroupsRequest{})
	if err != nil {
		return err
	}
	stored := map[string]*musterv1.Group{}
	for _, group := range list.GetGroups() {
		stored[group.GetId()] = group
	}
	var problems resource.Problems
	for _, e := range entries {
		if has := stored[e.Group.GetId()]; has != nil {
			_, fixed := e.Diff(has)
			problems = append(problems, fixed...)
		}
	}
	if len(problems) > 0 {
		return &apply.InvalidError{Problems: problems}
	}
	var rows []appliedGroup
	var failures []error
	var blocked error // keeps groups from being created without their template
	for _, e := range entries {
		row := appliedGroup{Group: e.Group.GetId(), Changes: []string{}, RemovedLabels: []string{}}
		switch has := stored[row.Group]; {
		case has != nil:
			err = g.update(ctx, e, has, &row)
		case blocked != nil && e.Group.GetTemplate() == "":
			err = blocked
		default:
			err = g.create(ctx, e, &row)
		}
		if err != nil {
			row.Result, row.Error, failures = "failed", cmdline.Message(err), append(failures, err)
			if e.Group.GetTemplate() != "" {
				blocked = fmt.Errorf("not created, because template %s failed", row.Group)
			}
		}
		rows = append(rows, row)
		if code, _ := cmdline.Classify(err); err != nil && (ctx.Err() != nil || code == cmdline.ExitUnavailable) { // the others would only time out
			return cmp.Or(g.print(rows), err)
		}
	}
	if err := g.print(rows); err != nil || len(failures) == 0 {
		return err
	}
	code, try := cmdline.Classify(failures[0])
	return &cmdline.Failure{Err: fmt.Errorf("%d of %s failed", len(failures), cmdline.Plural(len(rows), "group")), Code: code, Try: try}
}

func (g *groupApplier) create(ctx context.Context, e groupfile.Entry, row *appliedGroup) error {
	row.Result = "created"
	if g.dryRun {
		return nil
	}
	resp, err := g.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: e.Group})
	if err != nil {
		return err
	}
	g.sayGroupWarnings(row.Group, resp.GetWarnings())
	if n := resp.GetGroup().GetResources(); n > 0 {
		row.Changes = append(row.Changes, cmdline.Plural(int(n), "object")+" from templates")
	}
	if err := g.update(ctx, e, resp.GetGroup(), &appliedGroup{Group: row.Group}); err != nil { // a creation sets no quota and no manager
		row.Changes = append(row.Changes, "created")
		return err
	}
	return nil
}

func (g *groupApplier) update(ctx context.Context, e groupfile.Entry, stored *musterv1.Group, row *appliedGroup) error {
	d, _ := e.Diff(stored)
	if err := g.setFields(ctx, e, d, row); err != nil {
		return err
	}
	if err := g.setQuota(ctx, d.Quota, row); err != nil {
		return err
	}
	row.Result = cmp.Or(mark(len(row.Changes) > 0, "updated"), "unchanged")
	return nil
}

func (g *groupApplier) setFields(ctx context.Context, e groupfile.Entry, d groupfile.Difference, row *appliedGroup) error {
	if len(d.Fields) == 0 {
		return nil
	}
	if !g.dryRun {
		group := proto.CloneOf(e.Group)
		group.Quota = nil
		resp, err := g.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{Group: group, UpdateMask: d.Fields})
		if err != nil {
			return err
		}
		g.sayGroupWarnings(row.Group, resp.GetWarnings())
		if len(d.RemovedLabels) > 0 {
			g.warnOfSelectors(ctx, row.Group)
		}
	}
	row.Changes, row.RemovedLabels = append(row.Changes, d.Fields...), append(row.RemovedLabels, d.RemovedLabels...)
	return nil
}

func (g *groupApplier) setQuota(ctx context.Context, quota *musterv1.Quota, row *appliedGroup) error {
	if quota == nil {
		return nil
	}
	if !g.dryRun {
		if _, err := g.Access.SetQuota(ctx, &musterv1.SetQuotaRequest{Group: row.Group, Quota: quota}); err != nil {
			return err
		}
	}
	row.Changes = append(row.Changes, "quota")
	return nil
}

func (g *groupApplier) sayGroupWarnings(group string, warnings []*musterv1.Warning) {
	for _, w := range warnings {
		g.App.Say("warning: group %s: %s", group, withHint(w.GetMessage(), w.GetHint()))
	}
}

func (g *groupApplier) print(rows []appliedGroup) error {
	return g.App.Print(rows, func(t *cmdline.Table) {
		t.Header("GROUP", "RESULT", "DETAILS")
		for _, row := range rows {
			details := []string{strings.Join(row.Changes, ", "), mark(len(row.RemovedLabels) > 0, "removes "+strings.Join(row.RemovedLabels, ",")), row.Error}
			details = slices.DeleteFunc(details, func(text string) bool { return text == "" })
			t.Row(row.Group, row.Result, cmdline.OrDash(strings.Join(details, "; ")))
		}
		if g.dryRun {
			t.Text("nothing was changed (dry run)")
		}
	})
}
