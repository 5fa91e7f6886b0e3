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

	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

func dpShowCommand(a *app) *cobra.Command {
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
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		ctx := cmd.Context()
		resp, err := musterv1.NewInspectServiceClient(c.servers).GetDataPlane(ctx, &musterv1.GetDataPlaneRequest{Group: c.group, Id: args[0]})
		if info, _ := detail[*errdetails.ErrorInfo](err); status.Code(err) == codes.NotFound && info.GetReason() != admin.ReasonGroupNotFound {
			return &failure{err: err, code: exitNotFound, try: "muster dp status -g " + shellQuote(c.group)}
		} else if err != nil {
			return c.inspectError(ctx, err, "muster dp show")
		}
		dps := []*musterv1.DataPlane{resp.GetDataPlane()}
		return a.print(resp, func(t *table) {
			// The names of clusters mention objects as warnings do.
			clusters := &musterv1.DataPlane{Warnings: each(dps[0].GetUpstreamHealth().GetDown(), (*musterv1.DownNode).GetCluster)}
			called := c.refused(ctx, append(dps, clusters))
			describeDataPlane(a.env, t, resp, called)
			configurationTable(t, resp)
			if len(dps[0].GetTypes()) > 0 {
				typeTable(t, dps[0])
			}
			remarkLines(t, dps, called)
			if len(resp.GetRefused()) > 0 {
				t.text("\nRefused changes:")
				printDiff(t, resp.GetRefused())
			}
			for _, line := range dependencyLines(a.env, dps) {
				t.text("\n%s", line)
			}
		})
	})
	return cmd
}

func describeDataPlane(env environment, t *table, resp *musterv1.GetDataPlaneResponse, called apply.Names) {
	dp := resp.GetDataPlane()
	t.row("ID:", dp.GetId())
	t.row("Group:", dp.GetGroup())
	t.row("State:", t.paint(reasonColour(dp.GetOfflineReason(), stateColour(dp.GetState())), withReason(short(dp.GetState()), dp.GetOfflineReason())))
	t.row("Hostname:", cmp.Or(dp.GetHostname(), "not reported"))
	if labels := nodeLabels(dp.GetLabels()); len(labels) > 0 {
		t.row("Labels:", labels.String())
	}
	t.row("Address:", orDash(dp.GetAddress()))
	t.row("Version:", withLevel(orDash(dp.GetUserAgent()), dp.GetLevel()))
	t.row("Protocol:", orDash(dp.GetProtocol()))
	for i := len(resp.GetRelays()) - 1; i >= 0; i-- {
		r := resp.GetRelays()[i]
		serves := fmt.Sprintf("%s, serves %s", withLevel(cmp.Or(r.GetVersion(), "version unknown"), r.GetLevel()), rev(dp.GetHops()[i].GetRevision()))
		if r.GetAgent() {
			t.row("Agent:", serves)
		} else {
			t.row("Relay:", r.GetId()+", "+serves)
		}
	}
	t.row("Server:", dp.GetServer()+", "+cmp.Or(resp.GetServerVersion(), "version unknown"))
	if dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
		t.row("Last seen:", env.ago(dp.GetLastSeen()))
	} else {
		t.row("Connected:", env.ago(dp.GetConnectedAt()))
	}
	certificate := "none known"
	if c := dp.GetCertificate(); c != nil {
		certificate = fmt.Sprintf("valid until %s (%s)", c.GetNotAfter().AsTime().Format(time.RFC3339), expiryOf(env, c))
	}
	t.row("Certificate:", certificate)
	revision := fmt.Sprintf("%s acknowledged, %s expected", rev(dp.GetRevision()), rev(dp.GetGroupRevision()))
	if lag := lagOf(dp.GetLag()); lag != "-" {
		revision += ", behind for " + lag
	}
	t.row("Revision:", revision)
	if id := resp.GetRollout(); id != 0 {
		side := "outside the cohort, so it gets the stable side"
		if resp.GetCandidate() {
			side = "in the cohort, so it gets the candidate"
		}
		t.row("Rollout:", fmt.Sprintf("%d; %s", id, side))
	}
	health, label := dp.GetUpstreamHealth(), "Nodes down:"
	if health == nil {
		t.row(label, "unknown")
	} else if len(health.GetDown()) == 0 && health.GetOmitted() == 0 {
		t.row(label, "none")
	}
	for _, n := range health.GetDown() {
		t.row(label, fmt.Sprintf("%s of %s: %s, since %s", cmp.Or(n.GetAddress(), "all"), called.In(n.GetCluster()), downReason(n.GetReason()), env.ago(n.GetSince())))
		label = ""
	}
	if health.GetOmitted() > 0 {
		t.row(label, fmt.Sprintf("%d more", health.GetOmitted()))
	}
}

func withLevel(version string, level uint32) string {
	if level == 0 {
		return version
	}
	return fmt.Sprintf("%s (level %d)", version, level)
}

// configurationTable compares the objects of the acknowledged revision with the group's.
func configurationTable(t *table, resp *musterv1.GetDataPlaneResponse) {
	for i, n := range resp.GetObjects() {
		if i == 0 {
			t.text("")
			t.header("KIND", "EXPECTED", "ACKNOWLEDGED")
		}
		acknowledged := strconv.FormatUint(uint64(n.GetAcknowledged()), 10)
		if resp.GetNotComparable() != "" {
			acknowledged = "-"
		}
		t.row(resource.KindName(n.GetKind()), strconv.FormatUint(uint64(n.GetExpected()), 10), acknowledged)
	}
	if dp := resp.GetDataPlane(); dp.GetLevel() != 0 && dp.GetLevel() < dp.GetGroupLevel() { // remarks leaves out what it refuses
		t.text("\nIt is too old for the group, which has level %d. Upgrade it; see docs/upgrade.md.", dp.GetGroupLevel())
	}
	if why := resp.GetWithheld(); why != "" {
		t.text("\nData planes are not receiving the newest revision: %s", why)
	}
	if why := resp.GetNotComparable(); why != "" {
		t.text("\nIts configuration cannot be compared: %s", why)
	}
	if len(resp.GetPending()) > 0 {
		t.text("\nNot acknowledged yet:")
		printDiff(t, resp.GetPending())
	}
	if more := int(resp.GetPendingTotal()) - len(resp.GetPending()); more > 0 {
		dp := resp.GetDataPlane()
		t.text("and %d more; see muster diff %s -g %s", more, rev(dp.GetRevision()), shellQuote(dp.GetGroup()))
	}
	if keys := resp.GetPendingSecrets(); len(keys) > 0 {
		t.text("\nIt may still have previous secrets of %s.", firstFew(each(keys, func(k *musterv1.ResourceKey) string { return sourceName(k, "") })))
	}
}
