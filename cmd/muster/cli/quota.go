package cli

import (
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func (a *app) groupQuotaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "quota GROUP",
		Short: "Show or set a group's quota",
		Long: `Show a group's quota and usage. Flags set limits, which requires role admin for all groups;
0 is unlimited, and limits that are not given are unchanged.`,
		Example:           "  muster group quota shop\n  muster group quota shop --objects 5000 --bytes 10MiB --changes-per-minute 60",
		Args:              exactArgs("GROUP"),
		ValidArgsFunction: a.completeGroups,
	}
	objects := cmd.Flags().Uint64("objects", 0, "maximum number of objects in the group")
	size := cmd.Flags().String("bytes", "", "maximum total size of the objects, such as 10MiB")
	changes := cmd.Flags().Uint32("changes-per-minute", 0, "maximum number of revisions per minute")
	a.outputFlag(cmd)
	cmd.RunE = a.connected(func(cmd *cobra.Command, args []string, c *client) error {
		set := &musterv1.Quota{}
		if cmd.Flags().Changed("objects") {
			set.Objects = objects
		}
		if cmd.Flags().Changed("changes-per-minute") {
			set.ChangesPerMinute = changes
		}
		if cmd.Flags().Changed("bytes") {
			n, err := humanize.ParseBytes(*size)
			if err != nil {
				return usagef("--bytes %q is not a size such as 10MiB", *size)
			}
			set.Bytes = &n
		}
		if proto.Size(set) > 0 {
			if _, err := c.access.SetQuota(cmd.Context(), &musterv1.SetQuotaRequest{Group: args[0], Quota: set, RequestId: requestID()}); err != nil {
				return noGroup(err)
			}
		}
		resp, err := c.access.GetQuota(cmd.Context(), &musterv1.GetQuotaRequest{Group: args[0]})
		if err != nil {
			return noGroup(err)
		}
		return a.print(resp, func(t *table) {
			q := resp.GetQuota()
			t.header("QUOTA", "LIMIT", "USED")
			t.row("objects", orDash(mark(q.GetObjects() > 0, fmt.Sprint(q.GetObjects()))), fmt.Sprint(resp.GetUsedObjects()))
			t.row("bytes", orDash(mark(q.GetBytes() > 0, byteSize(q.GetBytes()))), byteSize(resp.GetUsedBytes()))
			t.row("changes per minute", orDash(mark(q.GetChangesPerMinute() > 0, fmt.Sprint(q.GetChangesPerMinute()))), "-")
		})
	})
	return cmd
}
