package cli

import (
	"cmp"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func groupQuotaCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "quota GROUP",
		Short: "Show or set a group's quota",
		Long: `Show a group's quota and usage. Flags set limits, which requires role admin for all groups;
0 is unlimited, except that it restores the default of --compiled-bytes. Limits that are not
given are unchanged.`,
		Example:           "  muster group quota shop\n  muster group quota shop --objects 5000 --bytes 10MiB --changes-per-minute 60",
		Args:              cmdline.ExactArgs("GROUP"),
		ValidArgsFunction: a.CompleteGroups,
	}
	objects := cmd.Flags().Uint64("objects", 0, "maximum number of objects in the group")
	size := cmd.Flags().String("bytes", "", "maximum total size of the objects, such as 10MiB")
	changes := cmd.Flags().Uint32("changes-per-minute", 0, "maximum number of revisions per minute")
	compiled := cmd.Flags().String("compiled-bytes", "", "maximum compiled size of the group, such as 1GiB")
	denyRaw := cmd.Flags().Bool("deny-xds-resources", true, "reject new and changed xds_resources; =false allows them")
	denyCode := cmd.Flags().Bool("deny-code", false, "reject new and changed Lua code; =false allows it again")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		set := &musterv1.Quota{}
		if cmd.Flags().Changed("objects") {
			set.Objects = objects
		}
		if cmd.Flags().Changed("changes-per-minute") {
			set.ChangesPerMinute = changes
		}
		if cmd.Flags().Changed("deny-xds-resources") {
			set.DenyXdsResources = denyRaw
		}
		if cmd.Flags().Changed("deny-code") {
			set.DenyCode = denyCode
		}
		for _, f := range []struct {
			name, text string
			field      **uint64
		}{{"bytes", *size, &set.Bytes}, {"compiled-bytes", *compiled, &set.CompiledBytes}} {
			if cmd.Flags().Changed(f.name) {
				n, err := humanize.ParseBytes(f.text)
				if err != nil {
					return cmdline.Usagef("--%s %q is not a size such as 10MiB", f.name, f.text)
				}
				*f.field = &n
			}
		}
		if proto.Size(set) > 0 {
			if _, err := c.Access.SetQuota(cmd.Context(), &musterv1.SetQuotaRequest{Group: args[0], Quota: set}); err != nil {
				return noGroup(err)
			}
			// The quota is stored, so a failure to read the group only costs the warning.
			if g, _ := c.GetGroup(cmd.Context(), &musterv1.GetGroupRequest{Group: args[0]}); g.GetGroup().GetTemplate() != "" {
				a.Say("warning: new groups get a template's objects, but not its quota (set each group's quota, for example in the file of muster group apply)")
			}
		}
		resp, err := c.Access.GetQuota(cmd.Context(), &musterv1.GetQuotaRequest{Group: args[0]})
		if err != nil {
			return noGroup(err)
		}
		return a.Print(resp, func(t *cmdline.Table) {
			q := resp.GetQuota()
			t.Header("QUOTA", "LIMIT", "USED")
			t.Row("objects", cmdline.OrDash(mark(q.GetObjects() > 0, fmt.Sprint(q.GetObjects()))), fmt.Sprint(resp.GetUsedObjects()))
			t.Row("bytes", cmdline.OrDash(mark(q.GetBytes() > 0, byteSize(q.GetBytes()))), byteSize(resp.GetUsedBytes()))
			t.Row("changes per minute", cmdline.OrDash(mark(q.GetChangesPerMinute() > 0, fmt.Sprint(q.GetChangesPerMinute()))), "-")
			if resp.MaxCompiledBytes != nil {
				t.Row("compiled bytes", byteSize(resp.GetMaxCompiledBytes())+mark(q.GetCompiledBytes() == 0, " (default)"), byteSize(resp.GetUsedCompiledBytes()))
			}
			denied := q.GetDenyXdsResources() || (resp.XdsResourcesAllowed != nil && !resp.GetXdsResourcesAllowed())
			t.Row("xds_resources", cmp.Or(mark(denied, "denied"), "allowed"), fmt.Sprint(resp.GetUsedXdsResources()))
			if q.GetDenyCode() {
				t.Row("code", "denied", "-")
			}
		})
	})
	return cmd
}
