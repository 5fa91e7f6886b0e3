package cli

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

func dpShowCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show one data plane: its machine, versions, certificate, and what it lacks of the configuration",
		Long: `Show a data plane's machine, versions, route to the server and certificate. Compare the
revision that it acknowledged with the group's, object by object and with secrets masked, and
list what it refuses, its failing dependencies and the upstream nodes that are down for it.`,
		Example: `  muster dp show envoy-1 -g edge
  muster dp show envoy-1 -o json | jq .pending`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeDataPlanes(a),
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		ctx := cmd.Context()
		resp, err := musterv1.NewInspectServiceClient(c.Servers).GetDataPlane(ctx, &musterv1.GetDataPlaneRequest{Group: c.Group, Id: args[0]})
		if info, _ := cmdline.Detail[*errdetails.ErrorInfo](err); status.Code(err) == codes.NotFound && info.GetReason() != admin.ReasonGroupNotFound {
			return &cmdline.Failure{Err: err, Code: cmdline.ExitNotFound, Try: "muster dp status -g " + cmdline.ShellQuote(c.Group)}
		} else if err != nil {
			return c.noGroup(err)
		}
		dps := []*musterv1.DataPlane{resp.GetDataPlane()}
		return a.Print(resp, func(t *cmdline.Table) {
			namers := c.namers(ctx)
			called := namers(c.Group)
			describeDataPlane(a.Env, t, resp, called)
			configurationTable(t, resp, called)
			if len(dps[0].GetTypes()) > 0 {
				typeTable(t, dps[0])
			}
			remarkLines(t, dps, namers)
			if len(resp.GetRefused()) > 0 {
				t.Text("\nRefused changes:")
				printDiff(t, resp.GetRefused(), called)
			}
			for _, line := range dependencyLines(a.Env, dps) {
				t.Text("\n%s", line)
			}
		})
	})
	return cmd
}

func describeDataPlane(env cmdline.Env, t *cmdline.Table, resp *musterv1.GetDataPlaneResponse, called display.Namer) {
	dp := resp.GetDataPlane()
	t.Row("ID:", dp.GetId())
	t.Row("Group:", dp.GetGroup())
	t.Row("State:", t.Paint(reasonColour(dp.GetOfflineReason(), stateColour(dp.GetState())), withReason(cmdline.EnumName(dp.GetState()), dp.GetOfflineReason())))
	t.Row("Hostname:", cmp.Or(dp.GetHostname(), "not reported"))
	if labels := dp.GetLabels(); len(labels) > 0 {
		t.Row("Labels:", joinLabels(labels))
	}
	t.Row("Address:", cmdline.OrDash(dp.GetAddress()))
	t.Row("Version:", cmdline.OrDash(dp.GetUserAgent()))
	t.Row("Protocol:", cmdline.OrDash(dp.GetProtocol()))
	for i := len(resp.GetRelays()) - 1; i >= 0; i-- {
		r := resp.GetRelays()[i]
		serves := fmt.Sprintf("%s, serves %s", cmp.Or(r.GetVersion(), "version unknown"), rev(dp.GetHops()[i].GetRevision()))
		if r.GetAgent() {
			t.Row("Agent:", serves)
		} else {
			t.Row("Relay:", r.GetId()+", "+serves)
		}
	}
	t.Row("Server:", dp.GetServer()+", "+cmp.Or(resp.GetServerVersion(), "version unknown"))
	if dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
		t.Row("Last seen:", env.Ago(dp.GetLastSeen()))
	} else {
		t.Row("Connected:", env.Ago(dp.GetConnectedAt()))
	}
	certificate := "none known"
	if c := dp.GetCertificate(); c != nil {
		certificate = fmt.Sprintf("valid until %s (%s)", c.GetNotAfter().AsTime().Format(time.RFC3339), expiryOf(env, c))
	}
	t.Row("Certificate:", certificate)
	revision := fmt.Sprintf("%s acknowledged, %s expected", rev(dp.GetRevision()), rev(dp.GetGroupRevision()))
	if lag := lagOf(dp.GetLag()); lag != "-" {
		revision += ", behind for " + lag
	}
	t.Row("Revision:", revision)
	if id := resp.GetRollout(); id != 0 {
		side := "outside the cohort, so it gets the stable side"
		if resp.GetCandidate() {
			side = "in the cohort, so it gets the candidate"
		}
		t.Row("Rollout:", fmt.Sprintf("%d; %s", id, side))
	}
	health, label := dp.GetUpstreamHealth(), "Nodes down:"
	if health == nil {
		t.Row(label, "unknown")
	} else if len(health.GetDown()) == 0 && health.GetOmitted() == 0 {
		t.Row(label, "none")
	}
	for _, n := range health.GetDown() {
		t.Row(label, fmt.Sprintf("%s of %s: %s, since %s", cmp.Or(n.GetAddress(), "all"), called.In(cmp.Or(n.GetClusterDisplayName(), n.GetCluster())), downReason(n.GetReason()), env.Ago(n.GetSince())))
		label = ""
	}
	if health.GetOmitted() > 0 {
		t.Row(label, fmt.Sprintf("%d more", health.GetOmitted()))
	}
}

// configurationTable compares the objects of the acknowledged revision with the group's.
func configurationTable(t *cmdline.Table, resp *musterv1.GetDataPlaneResponse, called display.Namer) {
	for i, n := range resp.GetObjects() {
		if i == 0 {
			t.Text("")
			t.Header("KIND", "EXPECTED", "ACKNOWLEDGED")
		}
		acknowledged := strconv.FormatUint(uint64(n.GetAcknowledged()), 10)
		if resp.GetNotComparable() != "" {
			acknowledged = "-"
		}
		t.Row(resource.KindName(n.GetKind()), strconv.FormatUint(uint64(n.GetExpected()), 10), acknowledged)
	}
	if why := resp.GetWithheld(); why != "" {
		t.Text("\nData planes are not receiving the newest revision: %s", called.In(why))
	}
	if why := resp.GetNotComparable(); why != "" {
		t.Text("\nIts configuration cannot be compared: %s", why)
	}
	if len(resp.GetPending()) > 0 {
		t.Text("\nNot acknowledged yet:")
		printDiff(t, resp.GetPending(), called)
	}
	if more := int(resp.GetPendingTotal()) - len(resp.GetPending()); more > 0 {
		dp := resp.GetDataPlane()
		t.Text("and %d more; see muster diff %s -g %s", more, rev(dp.GetRevision()), cmdline.ShellQuote(dp.GetGroup()))
	}
	if keys := resp.GetPendingSecrets(); len(keys) > 0 {
		t.Text("\nIt may still have previous secrets of %s.", called.In(firstFew(each(keys, display.Title))))
	}
}
