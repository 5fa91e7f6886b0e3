package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/groupfile"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func groupCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "group",
		Aliases: []string{"groups"},
		Short:   "Create, read, change and delete gateway groups",
		Long:    "A group is a set of data planes that share one configuration.",
		Args:    cmdline.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(groupCreateCommand(a), groupGetCommand(a), groupListCommand(a), groupUpdateCommand(a), groupApplyCommand(a), groupQuotaCommand(a), groupDeleteCommand(a))
	return cmd
}

// groupFields are the flags that describe a group.
type groupFields struct {
	name, description, imageTag, rollout string
	labels                               []string
	historyLimit, minDataPlanes          uint32
	notify                               notifyFlags
}

func (f *groupFields) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.name, "name", "", "name, unique (default: the id)")
	fl.StringVar(&f.description, "description", "", "what the group is for")
	fl.StringSliceVarP(&f.labels, "label", "l", nil, "label key=value; may be repeated")
	fl.StringVar(&f.imageTag, "image-tag", "", "data-plane version that the group should run")
	fl.Uint32Var(&f.historyLimit, "history-limit", 0, "number of revisions retained for diff and rollback (default 200)")
	fl.Uint32Var(&f.minDataPlanes, "min-data-planes", 0, "data planes that must be connected for --wait, wait and dp status --exit-code to succeed")
	fl.StringVar(&f.rollout, "rollout", "", `plan that stages changes by default, such as 5%:2m,100%; none or "" removes it`)
	f.notify.add(cmd)
}

func parseLabels(pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, nil
	}
	labels := make(map[string]string, len(pairs))
	for _, p := range pairs {
		k, v, ok := strings.Cut(p, "=")
		if !ok || k == "" {
			return nil, cmdline.Usagef("label %q is not of the form key=value", p)
		}
		labels[k] = v
	}
	return labels, nil
}

func groupCreateCommand(a *cmdline.App) *cobra.Command {
	var f groupFields
	var typ, prefix, template string
	cmd := &cobra.Command{
		Use:   "create ID",
		Short: "Create a group, with the objects of the templates whose labels it has",
		Example: `  muster group create edge
  muster group create edge --name "Edge gateways" --label env=prod
  muster group create ingress --type api7_ingress_controller
  muster group create new-tenants --label env=tenant --template platform`,
		Args: cmdline.ExactArgs("ID"),
	}
	f.add(cmd)
	cmd.Flags().StringVar(&typ, "type", "", "api7_gateway (default) or api7_ingress_controller")
	cmd.Flags().StringVar(&prefix, "control-plane-key-prefix", "", "path of the group in the store; unique, cannot change (default /gateway_groups/ID)")
	cmd.Flags().StringVar(&template, "template", "", "make it a template with this owner's objects, which new groups with its labels start with")
	_ = cmd.RegisterFlagCompletionFunc("type", cobra.FixedCompletions([]string{"api7_gateway", "api7_ingress_controller"}, cobra.ShellCompDirectiveNoFileComp))
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		labels, err := parseLabels(f.labels)
		if err != nil {
			return err
		}
		if err := owner.CheckName(template); err != nil && cmd.Flags().Changed("template") {
			return cmdline.Usagef("--template %q: %v", template, err)
		}
		hook, _, err := f.notify.read(cmd, a.Env)
		if err != nil {
			return err
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		group := &musterv1.Group{
			Id: args[0], Name: f.name, Description: f.description, Labels: labels, Type: typ,
			ControlPlaneKeyPrefix: prefix, ImageTag: f.imageTag, HistoryLimit: f.historyLimit, MinDataPlanes: f.minDataPlanes, Rollout: f.rollout,
			Notifications: hook, Template: template,
		}
		resp, err := c.CreateGroup(cmd.Context(), &musterv1.CreateGroupRequest{Group: group})
		if err != nil {
			if status.Code(err) == codes.AlreadyExists {
				return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: "muster group get " + cmdline.ShellQuote(args[0])}
			}
			return fieldProblems(err)
		}
		c.sayWarnings(resp.GetWarnings())
		return a.Print(resp.GetGroup(), func(t *cmdline.Table) {
			t.Text("group/%s created", resp.GetGroup().GetId())
			if n := resp.GetGroup().GetResources(); n > 0 {
				t.Text("%s copied from templates", cmdline.Plural(int(n), "object"))
			}
			generatedSecret(t, hook, resp.GetGroup())
		})
	}
	return cmd
}

func groupGetCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "get GROUP",
		Short:             "Show one group, by id or name",
		Example:           "  muster group get edge\n  muster group get edge -o json",
		Args:              cmdline.ExactArgs("GROUP"),
		ValidArgsFunction: a.CompleteGroups,
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		resp, err := c.GetGroup(cmd.Context(), &musterv1.GetGroupRequest{Group: args[0]})
		if err != nil {
			return noGroup(err)
		}
		g := resp.GetGroup()
		return a.Print(g, func(t *cmdline.Table) {
			t.Row("id", g.GetId())
			t.Row("name", g.GetName())
			if g.GetDescription() != "" {
				t.Row("description", g.GetDescription())
			}
			t.Row("type", g.GetType())
			if len(g.GetLabels()) > 0 {
				t.Row("labels", joinLabels(g.GetLabels()))
			}
			if g.GetTemplate() != "" {
				t.Row("template", "of owner "+g.GetTemplate())
			}
			t.Row("prefix", g.GetControlPlaneKeyPrefix())
			if g.GetImageTag() != "" {
				t.Row("image tag", g.GetImageTag())
			}
			if g.GetManagedBy() != "" {
				t.Row("managed by", g.GetManagedBy())
			}
			if n := g.GetMinDataPlanes(); n > 0 {
				t.Row("requires", cmdline.Plural(int(n), "data plane"))
			}
			if g.GetRollout() != "" {
				t.Row("rollout plan", describePlan(g))
			}
			if g.GetNotifications() != nil {
				t.Row("notifies", "a webhook (its URL is secret)")
			}
			t.Row("revision", rev(g.GetRevision()))
			t.Row("resources", strconv.FormatUint(g.GetResources(), 10))
			t.Row("history", fmt.Sprintf("%d revisions", g.GetHistoryLimit()))
			t.Row("created", a.Env.Ago(g.GetCreatedAt()))
			t.Row("updated", a.Env.Ago(lastChange(g)))
		})
	})
	return cmd
}

// lastChange is when a group's resources or its description changed last.
func lastChange(g *musterv1.Group) *timestamppb.Timestamp {
	if g.GetChangedAt().AsTime().After(g.GetUpdatedAt().AsTime()) {
		return g.GetChangedAt()
	}
	return g.GetUpdatedAt()
}

func groupUpdateCommand(a *cmdline.App) *cobra.Command {
	var f groupFields
	var edits labelEdits
	cmd := &cobra.Command{
		Use:   "update GROUP",
		Short: "Change a group's description, labels or limits; other fields are unchanged",
		Example: `  muster group update edge --description "Edge, all regions"
  muster group update edge --image-tag 1.40.0
  muster group update edge --add-label wave=2 --remove-label canary
  muster group update edge --min-data-planes 3
  muster group update edge --notify-url-file slack.url`,
		Args:              cmdline.ExactArgs("GROUP"),
		ValidArgsFunction: a.CompleteGroups,
	}
	f.add(cmd)
	edits.add(cmd)
	managedBy := cmd.Flags().String("managed-by", "", `manual pauses the group's Kubernetes controller and allows manual changes; "" lets a controller claim the group`)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		labels, err := parseLabels(f.labels)
		if err != nil {
			return err
		}
		var mask []string
		for _, m := range []struct{ flag, field string }{
			{"name", "name"}, {"description", "description"}, {"label", "labels"}, {"image-tag", "image_tag"}, {"history-limit", "history_limit"},
			{"managed-by", "managed_by"}, {"min-data-planes", "min_data_planes"}, {"rollout", "rollout"},
		} {
			if cmd.Flags().Changed(m.flag) {
				mask = append(mask, m.field)
			}
		}
		editsLabels, err := edits.read(cmd)
		if err != nil {
			return err
		}
		if editsLabels {
			mask = append(mask, "labels")
		}
		hook, notifies, err := f.notify.read(cmd, a.Env)
		if err != nil {
			return err
		}
		if notifies {
			mask = append(mask, "notifications")
		}
		if len(mask) == 0 {
			return &cmdline.UsageError{Err: errors.New("nothing to change: set at least one of --name, --description, --label, --add-label, --remove-label, --image-tag, --history-limit, --min-data-planes, --rollout, --notify-url"), Try: cmd.CommandPath() + " --help"}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		// The group may be named by its name; updates go by id.
		got, err := c.GetGroup(cmd.Context(), &musterv1.GetGroupRequest{Group: args[0]})
		if err != nil {
			return noGroup(err)
		}
		req := &musterv1.UpdateGroupRequest{
			Group: &musterv1.Group{
				Id: got.GetGroup().GetId(), Name: f.name, Description: f.description, Labels: labels,
				ImageTag: f.imageTag, HistoryLimit: f.historyLimit, ManagedBy: managedBy, MinDataPlanes: f.minDataPlanes, Rollout: f.rollout,
				Notifications: hook,
			},
			UpdateMask: mask,
		}
		before := got.GetGroup()
		var resp *musterv1.UpdateGroupResponse
		if editsLabels {
			before, resp, err = edits.update(cmd.Context(), c, before, req)
		} else {
			resp, err = c.UpdateGroup(cmd.Context(), req)
		}
		if err != nil {
			return fieldProblems(noGroup(err))
		}
		c.sayWarnings(resp.GetWarnings())
		if removed := groupfile.RemovedLabels(before.GetLabels(), resp.GetGroup().GetLabels()); len(removed) > 0 && slices.Contains(mask, "labels") {
			a.Say("Removed %s: %s. Keys and selectors that need one no longer match the group.%s", cmdline.Plural(len(removed), "label"), strings.Join(removed, ","),
				mark(!editsLabels, " --label replaces all labels; --add-label keeps the others."))
		}
		if !maps.Equal(before.GetLabels(), resp.GetGroup().GetLabels()) {
			c.warnOfSelectors(cmd.Context(), resp.GetGroup().GetId())
		}
		return a.Print(resp.GetGroup(), func(t *cmdline.Table) {
			t.Text("group/%s updated", resp.GetGroup().GetId())
			generatedSecret(t, hook, resp.GetGroup())
		})
	}
	return cmd
}

// warnOfSelectors names the relays that changed labels may affect: only a relay knows its selector.
func (c *client) warnOfSelectors(ctx context.Context, group string) {
	resp, err := c.Fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: group})
	relays := slices.DeleteFunc(resp.GetRelays(), (*musterv1.Relay).GetAgent)
	if err != nil || len(relays) == 0 {
		return
	}
	ids := each(relays, (*musterv1.Relay).GetId)
	c.App.Say("Served by %s. A relay whose --selector no longer matches the labels drops the group when it restarts.", strings.Join(ids, ", "))
}

func groupDeleteCommand(a *cmdline.App) *cobra.Command {
	var force, yes bool
	cmd := &cobra.Command{
		Use:   "delete GROUP",
		Short: "Delete a group; one with resources or connected data planes needs --force",
		Long: `Delete a group with its history. The server first publishes an empty revision, for all owners
and without a rollout, and waits until the connected data planes have stopped serving the
group's routes. The command names the data planes that were offline, which keep serving.`,
		Example: `  muster group delete edge
  muster group delete edge --force --yes`,
		Args:              cmdline.ExactArgs("GROUP"),
		ValidArgsFunction: a.CompleteGroups,
	}
	cmd.Flags().BoolVar(&force, "force", false, "delete it even if it has resources or connected data planes")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		got, err := c.GetGroup(cmd.Context(), &musterv1.GetGroupRequest{Group: args[0]})
		if err != nil {
			return noGroup(err)
		}
		id := got.GetGroup().GetId()
		action := fmt.Sprintf("delete group %s with %s", id, cmdline.Plural(int(got.GetGroup().GetResources()), "resource"))
		try := "muster group delete " + cmdline.ShellQuote(id)
		if force {
			try += " --force"
		}
		if err := c.checkDeletionAtPrevious(cmd.Context(), got.GetGroup(), force); err != nil {
			return err
		}
		if n := got.GetGroup().GetDataPlanes(); n > 0 && force {
			action += ", and stop its traffic at " + cmdline.Plural(int(n), "data plane")
		}
		if err := a.Confirm(yes, action, id, try); err != nil {
			return err
		}
		resp, err := c.DeleteGroup(cmd.Context(), &musterv1.DeleteGroupRequest{Group: id, Force: force})
		if status.Code(err) == codes.FailedPrecondition && !force {
			return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: try + " --force"}
		} else if err != nil {
			return noGroup(err)
		}
		if offline := append(resp.GetOfflineDataPlanes(), each(resp.GetOfflineRelays(), func(id string) string { return "relay " + id })...); len(offline) > 0 {
			a.Say("warning: these were offline, and keep serving the group until you stop them and delete their data: %s; see %s",
				strings.Join(offline, ", "), manual.URL("docs/operate/offboarding.md"))
		}
		fmt.Fprintf(a.Env.Stdout, "group/%s deleted\n", id)
		return nil
	})
	return cmd
}

// noGroup adds a suggestion to "not found".
func noGroup(err error) error {
	if status.Code(err) == codes.NotFound {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitNotFound, Try: "muster group list"}
	}
	return err
}

func joinLabels(labels map[string]string) string {
	parts := make([]string, 0, len(labels))
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		parts = append(parts, k+"="+labels[k])
	}
	return strings.Join(parts, ",")
}

// rev formats a revision: r42.
func rev(n uint64) string { return "r" + strconv.FormatUint(n, 10) }

// parseRev parses r42 or 42.
func parseRev(s string) (uint64, error) {
	n, err := strconv.ParseUint(strings.TrimPrefix(s, "r"), 10, 64)
	if err != nil {
		return 0, cmdline.Usagef("%q is not a revision; write it as r42", s)
	}
	return n, nil
}
