package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func upstreamCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "upstream",
		Short: "Watch the upstream nodes of a group",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(upstreamStatusCommand(a))
	return cmd
}

func upstreamStatusCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show which upstream nodes are down, and for which data planes",
		Long: `Show the upstream nodes that fail active or passive health checks, and the upstreams that have
no address, with the data planes that report each. Embedded gateways and agents that run their
Envoy report this. Other data planes are counted as unknown. A node with an active check has
the error of its last failed probe. A node without one is listed while its recent connections
all fail.`,
		Example: `  muster upstream status -g edge
  muster upstream status -A
  muster upstream status -o json | jq '.down[].address'`,
		Args: cmdline.NoArgs,
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	all := cmd.Flags().BoolP("all-groups", "A", false, "show the upstream nodes of every group; JSON is then a list of group and status")
	cmd.MarkFlagsMutuallyExclusive("all-groups", "group")
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		if *all {
			return c.showAllUpstreams(cmd.Context())
		}
		resp, err := musterv1.NewInspectServiceClient(c.Servers).GetUpstreamStatus(cmd.Context(), &musterv1.GetUpstreamStatusRequest{Group: c.Group})
		if err != nil {
			return c.noGroup(err)
		}
		return a.Print(resp, func(t *cmdline.Table) { upstreamStatusTable(a.Env, t, resp, c.namer(cmd.Context(), c.Group)) })
	})
	return cmd
}

func (c *client) showAllUpstreams(ctx context.Context) error {
	groups, err := c.ListGroups(ctx, &musterv1.ListGroupsRequest{})
	if err != nil {
		return err
	}
	type row struct {
		Group  string          `json:"group"`
		Status json.RawMessage `json:"status"`
		resp   *musterv1.GetUpstreamStatusResponse
	}
	rows := make([]row, 0, len(groups.GetGroups()))
	for _, g := range groups.GetGroups() {
		resp, err := musterv1.NewInspectServiceClient(c.Servers).GetUpstreamStatus(ctx, &musterv1.GetUpstreamStatusRequest{Group: g.GetId()})
		if status.Code(err) == codes.NotFound { // deleted meanwhile
			continue
		} else if err != nil {
			return c.noGroup(err)
		}
		text, err := cmdline.MessageJSON(resp)
		if err != nil {
			return err
		}
		rows = append(rows, row{g.GetId(), text, resp})
	}
	if len(rows) == 0 {
		c.App.Say("There is no group that you may read.")
	}
	return c.App.Print(rows, func(t *cmdline.Table) {
		for i, r := range rows {
			if i > 0 {
				t.Text("")
			}
			t.Text("Group %s:", r.Group)
			upstreamStatusTable(c.App.Env, t, r.resp, c.namer(ctx, r.Group))
		}
	})
}

// whyDown returns the reasons of a node, with the errors of its probes.
func whyDown(n *musterv1.DownNodeStatus) string {
	return strings.Join(each(n.GetReasons(), func(reason musterv1.DownReason) string {
		if reason == musterv1.DownReason_DOWN_REASON_ACTIVE_CHECK && len(n.GetProbeErrors()) > 0 {
			return downReason(reason) + ": " + strings.Join(n.GetProbeErrors(), "; ")
		}
		return downReason(reason)
	}), ", ")
}

func upstreamStatusTable(env cmdline.Env, t *cmdline.Table, resp *musterv1.GetUpstreamStatusResponse, names display.Namer) {
	names = display.Keys(resp.GetDown(), (*musterv1.DownNodeStatus).GetSource).Or(display.Keys(resp.GetUnhealthy(), (*musterv1.UnhealthyUpstream).GetSource)).Or(names)
	connected := resp.GetReporting() + resp.GetUnknown()
	switch {
	case len(resp.GetDown()) > 0:
		t.Header("UPSTREAM", "NODE", "REASON", "SINCE", "DOWN FOR", "DATA PLANES")
		for _, n := range resp.GetDown() {
			t.Row(names.In(n.GetCluster()), cmdline.OrDash(n.GetAddress()), whyDown(n),
				env.Ago(n.GetSince()), fmt.Sprintf("%d/%d", n.GetDataPlanes(), connected), someOf(n.GetDataPlaneIds(), n.GetDataPlanes()))
		}
		if more := int(resp.GetDownTotal()) - len(resp.GetDown()); more > 0 {
			t.Text("and %d more", more)
		}
		var dead []string
		for _, u := range resp.GetUnhealthy() {
			if u.GetHealth() == musterv1.Health_HEALTH_DOWN {
				dead = append(dead, u.GetTitle())
			}
		}
		if len(dead) > 0 {
			t.Text("\nWithout a healthy node: %s", someOf(dead, uint32(len(dead))))
		}
	case resp.GetReporting() > 0:
		t.Text("No node is reported down.")
	default:
		t.Text("The health of the nodes is unknown: no data plane reports it.")
	}
	t.Text("\nData planes: %d reporting, %d unknown, %d offline", resp.GetReporting(), resp.GetUnknown(), resp.GetOffline())
	if resp.GetUnknown() > 0 {
		t.Text("Unknown: %s (see %s)", someOf(resp.GetUnknownIds(), resp.GetUnknown()), manual.URL("docs/on-call/troubleshooting.md#upstream-nodes-that-are-down"))
	}
	t.Text("Upstreams: %d with health checks, %d without (their nodes are down only once connections fail)", resp.GetCheckedUpstreams(), resp.GetUncheckedUpstreams())
}

func downReason(r musterv1.DownReason) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(r.String(), "DOWN_REASON_")), "_", " ")
}

// someOf lists a few of the first ids of a total.
func someOf(ids []string, total uint32) string {
	const few = 3
	ids = ids[:min(len(ids), few)]
	if more := int(total) - len(ids); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(ids, ", "), more)
	}
	return strings.Join(ids, ", ")
}
