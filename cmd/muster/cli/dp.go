package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func dpCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dp",
		Short: "Watch the data planes of a group",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(dpStatusCommand(a), dpShowCommand(a), dpForgetCommand(a))
	return cmd
}

// dpStatus are the options of dp status.
type dpStatus struct {
	ids      []string
	types    bool
	all      bool // groups
	states   []string
	exitCode bool
	watch    bool
}

// stateNames are the values of --state: the states, and the reasons to be offline.
var stateNames = []string{"synced", "stale", "nacked", "offline", "lost", "stopped", "rejected"}

// watchInterval is how often --watch refreshes.
const watchInterval = 2 * time.Second

func dpStatusCommand(a *cmdline.App) *cobra.Command {
	var s dpStatus
	cmd := &cobra.Command{
		Use:     "status [ID ...]",
		Aliases: []string{"list"},
		Short:   "Show the sync status of each data plane: what it has acknowledged or refused",
		Long: `Show the data planes of a group: SYNCED (acknowledged everything), STALE (connected,
behind), NACKED (refused something), OFFLINE (not connected: stopped cleanly, lost without
notice, or rejected when it tries to connect). An Envoy and its agent are one row. The table
is followed by each refusal, with the object, its author and revision and the data plane's
error, by the external services that are failing (Redis, OPA, identity providers, log stores
and secret managers), and by the data planes that servers rejected, with the reason.`,
		Example: `  muster dp status -g edge
  muster dp status -A --state nacked --exit-code
  muster dp status envoy-1 --types
  muster dp status -o json`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: completeDataPlanes(a),
	}
	fl := cmd.Flags()
	fl.BoolVar(&s.types, "types", false, "show each xDS type")
	fl.BoolVarP(&s.all, "all-groups", "A", false, "show the data planes of every group")
	fl.StringSliceVar(&s.states, "state", nil, "only data planes in this state: "+strings.Join(stateNames, ", ")+"; may be repeated")
	fl.BoolVar(&s.exitCode, "exit-code", false, "exit with 7 if a listed data plane refuses something, an object cannot be compiled, or a group has fewer data planes than its minimum")
	fl.BoolVarP(&s.watch, "watch", "w", false, "refresh every 2 seconds until interrupted")
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(stateNames, cobra.ShellCompDirectiveNoFileComp))
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("all-groups", "group")
	cmd.MarkFlagsMutuallyExclusive("watch", "exit-code")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s.ids = args
		for i, name := range s.states {
			if s.states[i] = strings.ToLower(name); !slices.Contains(stateNames, s.states[i]) {
				return cmdline.Usagef("--state %q is not one of %s", name, strings.Join(stateNames, ", "))
			}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		if s.watch {
			return a.Watch(cmd.Context(), watchInterval, func() error { return c.showDataPlanes(cmd.Context(), s) })
		}
		return c.showDataPlanes(cmd.Context(), s)
	}
	return cmd
}

func (c *client) showDataPlanes(ctx context.Context, s dpStatus) error {
	a := c.App
	req := &musterv1.ListDataPlanesRequest{Group: c.Group, Types: s.types, Ids: s.ids, AllGroups: s.all}
	where, flag := "group "+c.Group, "-g "+cmdline.ShellQuote(c.Group)
	if s.all {
		req.Group, where, flag = "", "any group", "-A"
	}
	resp, err := c.Fleet.ListDataPlanes(ctx, req)
	if err != nil {
		return c.noGroup(err)
	}
	called := c.namers(ctx)
	if why := resp.GetWithheld(); why != "" {
		a.Say("Data planes are not receiving the newest revision of group %s: %s", c.Group, called(c.Group).In(why))
	}
	dps := resp.GetDataPlanes()
	if len(s.ids) > 0 && len(dps) == 0 {
		return &cmdline.Failure{Err: fmt.Errorf("%s has no data plane %s", where, strings.Join(s.ids, ", ")), Code: cmdline.ExitNotFound, Try: "muster dp status " + flag}
	}
	switch {
	case len(dps) == 0 && len(resp.GetRelays()) > 0 && !slices.ContainsFunc(resp.GetRelays(), func(r *musterv1.Relay) bool { return !r.GetAgent() }):
		a.Say("No Envoy has connected to an agent of group %s yet.", c.Group)
	case len(dps) == 0 && s.all:
		a.Say("No data plane has connected yet.")
	case len(dps) == 0:
		a.Say("No data plane has connected to group %s yet.\nTry: muster bootstrap envoy -g %s > envoy.yaml && envoy -c envoy.yaml", c.Group, cmdline.ShellQuote(c.Group))
	}
	summary, relays, agents := summaryOf(dps), withoutListedAgents(resp.GetRelays(), dps), agentVersions(resp.GetRelays())
	if len(s.states) > 0 {
		dps = slices.DeleteFunc(dps, func(dp *musterv1.DataPlane) bool {
			return !slices.Contains(s.states, strings.ToLower(cmdline.EnumName(dp.GetState()))) && !slices.Contains(s.states, reasonName(dp.GetOfflineReason()))
		})
	}
	faults := c.showFaults(ctx, resp.GetCompileReports(), dps)
	ofServers := serverDependencyLines(a.Env, resp.GetFailingDependencies())
	err = a.Print(cmdline.Messages(dps), func(t *cmdline.Table) {
		if len(dps) > 0 {
			dataPlaneTable(a.Env, t, dps, agents, s.all)
		}
		if len(s.ids) == 0 {
			relayTable(a.Env, t, relays, resp.GetGroupRevision())
		}
		for _, dp := range dps {
			if len(dp.GetTypes()) > 0 {
				typeTable(t, dp)
			}
		}
		remarkLines(t, dps, called)
		for _, paragraph := range slices.Concat(dependencyLines(a.Env, dps), relayDependencyLines(a.Env, relays), ofServers, faults) {
			t.Text("\n%s", paragraph)
		}
		ofServers = nil
		if len(s.ids) == 0 && summary != "" {
			t.Text("\n%s", summary)
		}
	})
	for _, line := range ofServers { // JSON and YAML have only the data planes
		a.Say("%s", line)
	}
	if !s.all {
		c.sayRollout(ctx)
	}
	sayTurnedAway(a, slices.DeleteFunc(resp.GetTurnedAway(), func(t *musterv1.TurnedAway) bool {
		return len(s.ids) > 0 && !slices.Contains(s.ids, t.GetId())
	}))
	for _, g := range resp.GetShortfalls() {
		a.Say("Group %s requires %s, and has %d connected.", g.GetGroup(), cmdline.Plural(int(g.GetMinDataPlanes()), "data plane"), g.GetConnected())
	}
	if n := slices.IndexFunc(dps, func(dp *musterv1.DataPlane) bool { return len(dp.GetRefusals()) > 0 }); err == nil && s.exitCode && n >= 0 {
		return &cmdline.Failure{Err: fmt.Errorf("data plane %s refuses something", dps[n].GetId()), Code: cmdline.ExitTimeout}
	}
	if reports := resp.GetCompileReports(); err == nil && s.exitCode && len(reports) > 0 {
		return &cmdline.Failure{Err: errors.New(faultSummary(reports[0])), Code: cmdline.ExitTimeout}
	}
	if shortfalls := resp.GetShortfalls(); err == nil && s.exitCode && len(s.ids) == 0 && len(shortfalls) > 0 {
		return &cmdline.Failure{Err: fmt.Errorf("group %s has too few connected data planes", shortfalls[0].GetGroup()), Code: cmdline.ExitTimeout}
	}
	return err
}

// reasonName returns lost, stopped or rejected; empty if the server gives no reason.
func reasonName(r musterv1.OfflineReason) string {
	if r == musterv1.OfflineReason_OFFLINE_REASON_UNSPECIFIED {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(r.String(), "OFFLINE_REASON_"))
}

// withReason adds to a state why the data plane or relay is offline.
func withReason(state string, r musterv1.OfflineReason) string {
	if name := reasonName(r); name != "" {
		return state + " (" + name + ")"
	}
	return state
}

// reasonColour marks lost and rejected data planes, which need attention.
func reasonColour(r musterv1.OfflineReason, otherwise string) string {
	switch r {
	case musterv1.OfflineReason_OFFLINE_REASON_LOST:
		return cmdline.Yellow
	case musterv1.OfflineReason_OFFLINE_REASON_REJECTED:
		return cmdline.Red
	}
	return otherwise
}

// withoutListedAgents returns the relays, and the agents that no row of a data plane stands for.
func withoutListedAgents(relays []*musterv1.Relay, dps []*musterv1.DataPlane) []*musterv1.Relay {
	listed := map[string]bool{}
	for _, dp := range dps {
		listed[dp.GetId()] = true
	}
	return slices.DeleteFunc(slices.Clone(relays), func(r *musterv1.Relay) bool { return r.GetAgent() && listed[r.GetId()] })
}

// agentVersions returns the versions of agents by id.
func agentVersions(relays []*musterv1.Relay) map[string]string {
	versions := map[string]string{}
	for _, r := range relays {
		if r.GetAgent() {
			versions[r.GetId()] = r.GetVersion()
		}
	}
	return versions
}

// summaryOf counts data planes by state; it is empty for one or none.
func summaryOf(dps []*musterv1.DataPlane) string {
	if len(dps) < 2 {
		return ""
	}
	type stateAndReason struct {
		state  musterv1.DataPlaneState
		reason musterv1.OfflineReason
	}
	count := map[stateAndReason]int{}
	for _, dp := range dps {
		count[stateAndReason{dp.GetState(), dp.GetOfflineReason()}]++
	}
	var parts []string
	for _, s := range slices.SortedFunc(maps.Keys(count), func(a, b stateAndReason) int {
		return cmp.Or(cmp.Compare(a.state, b.state), cmp.Compare(a.reason, b.reason))
	}) {
		parts = append(parts, fmt.Sprintf("%d %s", count[s], withReason(cmdline.EnumName(s.state), s.reason)))
	}
	return cmdline.Plural(len(dps), "data plane") + ": " + strings.Join(parts, ", ")
}

// sayTurnedAway lists the data planes that servers rejected, newest first, on stderr: the data on
// stdout is the list of accepted ones.
func sayTurnedAway(a *cmdline.App, all []*musterv1.TurnedAway) {
	const most = 10
	for _, t := range all[:min(len(all), most)] {
		who := "A client"
		if t.GetRelay() {
			who = "Relay " + t.GetId()
		} else if t.GetId() != "" {
			who = fmt.Sprintf("Data plane %s of group %s", t.GetId(), cmdline.OrDash(t.GetGroup()))
		}
		times := "once"
		if t.GetTimes() > 1 {
			times = fmt.Sprintf("%d times", t.GetTimes())
		}
		a.Say("%s at %s was rejected %s by %s, last %s: %s", who, t.GetAddress(), times, t.GetServer(), a.Env.Ago(t.GetLastAt()), t.GetReason())
	}
	if n := len(all) - most; n > 0 {
		a.Say("%d others were rejected.", n)
	}
}

func dpForgetCommand(a *cmdline.App) *cobra.Command {
	var stopped, offline bool
	cmd := &cobra.Command{
		Use:   "forget {ID ... | --stopped | --offline}",
		Short: "Remove disconnected data planes from the list",
		Long: `Remove OFFLINE data planes and relays from a group's list. Servers do so automatically after
seven days, or when the certificate expires if that is later. One that reconnects is listed again.`,
		Example: `  muster dp forget envoy-1 envoy-2 -g edge
  muster dp forget --stopped -g edge`,
		Args: func(cmd *cobra.Command, args []string) error {
			if stopped || offline {
				return cmdline.NoArgs(cmd, args)
			}
			return cobra.MinimumNArgs(1)(cmd, args)
		},
		ValidArgsFunction: completeDataPlanes(a),
	}
	cmd.Flags().BoolVar(&stopped, "stopped", false, "remove all that stopped cleanly")
	cmd.Flags().BoolVar(&offline, "offline", false, "remove all that are offline: stopped, lost or rejected")
	a.GroupFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		if stopped || offline {
			resp, err := c.Fleet.ForgetDataPlane(cmd.Context(), &musterv1.ForgetDataPlaneRequest{Group: c.Group, AllStopped: stopped, AllOffline: offline})
			if err != nil {
				return c.noGroup(err)
			}
			a.Say("Removed %d from group %s.", resp.GetRemoved(), c.Group)
		}
		for _, id := range args {
			if _, err := c.Fleet.ForgetDataPlane(cmd.Context(), &musterv1.ForgetDataPlaneRequest{Group: c.Group, Id: id}); err != nil {
				return err
			}
			a.Say("Removed %s.", id)
		}
		return nil
	})
	return cmd
}

// expiryOf returns how long a certificate is still valid.
func expiryOf(env cmdline.Env, c *musterv1.ClientCertificate) string {
	if c == nil {
		return "-"
	}
	left := c.GetNotAfter().AsTime().Sub(env.Now())
	switch {
	case left <= 0:
		return "expired"
	case c.GetPresentedAt() != nil:
		return ">=" + cmdline.ShortDuration(left) // it may have been renewed since the handshake
	}
	return cmdline.ShortDuration(left)
}

func dataPlaneTable(env cmdline.Env, t *cmdline.Table, dps []*musterv1.DataPlane, agents map[string]string, groups bool) {
	// These columns are only for groups with relays or agents, and with TLS.
	via := slices.ContainsFunc(dps, func(dp *musterv1.DataPlane) bool { return dp.GetRelay() != "" })
	certified := slices.ContainsFunc(dps, func(dp *musterv1.DataPlane) bool { return dp.GetCertificate() != nil })
	header := []string{"ID", t.Paint(cmdline.Plain, "STATE"), "REVISION", "LAG", "AGENT", "PROTOCOL", "ADDRESS", "LAST SEEN"}
	if via {
		header = append(header, "RELAY")
	}
	if certified {
		header = append(header, "CERTIFICATE")
	}
	if groups {
		header = slices.Insert(header, 0, "GROUP")
	}
	t.Header(header...)
	for _, dp := range dps {
		lag := lagOf(dp.GetLag())
		revision := rev(dp.GetRevision())
		if dp.GetRevision() != dp.GetGroupRevision() {
			revision += "/" + strconv.FormatUint(dp.GetGroupRevision(), 10)
		}
		seen := env.Ago(dp.GetLastSeen())
		if dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			seen = "now"
		}
		state := t.Paint(reasonColour(dp.GetOfflineReason(), stateColour(dp.GetState())), withReason(cmdline.EnumName(dp.GetState()), dp.GetOfflineReason()))
		row := []string{dp.GetId(), state, revision, lag,
			cmdline.OrDash(dp.GetUserAgent()), cmdline.OrDash(dp.GetProtocol()), cmdline.OrDash(dp.GetAddress()), seen}
		if via {
			row = append(row, cmdline.OrDash(wayOf(dp, agents[dp.GetId()])))
		}
		if certified {
			row = append(row, expiryOf(env, dp.GetCertificate()))
		}
		if groups {
			row = slices.Insert(row, 0, dp.GetGroup())
		}
		t.Row(row...)
	}
}

func lagOf(d *durationpb.Duration) string {
	if d == nil || d.AsDuration() <= 0 {
		return "-"
	}
	return cmdline.ShortDuration(d.AsDuration())
}

// wayOf lists the relays between the server and the data plane, and its agent with its version, if
// known.
func wayOf(dp *musterv1.DataPlane, agentVersion string) string {
	var way []string
	for _, h := range dp.GetHops() {
		way = append(way, h.GetRelay())
	}
	if dp.GetAgent() && len(way) > 0 {
		way[len(way)-1] = strings.TrimSuffix("agent/"+agentVersion, "/")
	}
	return strings.Join(way, " > ")
}

// relayTable shows the relays of the group, if any.
func relayTable(env cmdline.Env, t *cmdline.Table, relays []*musterv1.Relay, current uint64) {
	if len(relays) == 0 {
		return
	}
	t.Text("")
	certified := slices.ContainsFunc(relays, func(r *musterv1.Relay) bool { return r.GetCertificate() != nil })
	header := []string{"RELAY", t.Paint(cmdline.Plain, "STATE"), "REVISION", "LAG", "BELOW", "DATA PLANES", "VERSION", "ADDRESS", "LAST SEEN"}
	if certified {
		header = append(header, "CERTIFICATE")
	}
	t.Header(header...)
	for _, r := range relays {
		state, colour, seen := "CONNECTED", cmdline.Green, "now"
		if !r.GetConnected() {
			state, colour, seen = withReason("OFFLINE", r.GetOfflineReason()), reasonColour(r.GetOfflineReason(), cmdline.Plain), env.Ago(r.GetLastSeen())
		} else if r.GetServedRevision() != current {
			state, colour = "STALE", cmdline.Yellow
		}
		revision := rev(r.GetServedRevision())
		if r.GetServedRevision() != current {
			revision += "/" + strconv.FormatUint(current, 10)
		}
		below := r.GetRelay()
		if below == "" {
			below = r.GetServer()
		}
		row := []string{r.GetId(), t.Paint(colour, state), revision, lagOf(r.GetLag()), cmdline.OrDash(below),
			strconv.FormatUint(uint64(r.GetDataPlanes()), 10), cmdline.OrDash(r.GetVersion()), cmdline.OrDash(r.GetAddress()), seen}
		if certified {
			row = append(row, expiryOf(env, r.GetCertificate()))
		}
		t.Row(row...)
	}
}

func typeTable(t *cmdline.Table, dp *musterv1.DataPlane) {
	t.Text("\n%s by type:", dp.GetId())
	t.Header("  TYPE", t.Paint(cmdline.Plain, "STATE"), "ACKED", "SENT", "SUBSCRIBED")
	for _, ty := range dp.GetTypes() {
		subs := strconv.FormatUint(uint64(ty.GetSubscriptions()), 10)
		if ty.GetWildcard() {
			subs = "all"
		}
		t.Row("  "+shortType(ty.GetTypeUrl()), t.Paint(stateColour(ty.GetState()), cmdline.EnumName(ty.GetState())), rev(ty.GetAckedRevision()), rev(ty.GetSentRevision()), subs)
	}
}

// remarkLines prints what data planes refused or do not support, once for all with the same remark.
func remarkLines(t *cmdline.Table, dps []*musterv1.DataPlane, namers func(group string) display.Namer) {
	var order []string
	by := map[string][]string{} // ids
	add := func(id, remark string) {
		if by[remark] == nil {
			order = append(order, remark)
		}
		by[remark] = append(by[remark], id)
	}
	for _, dp := range dps {
		called := namers(dp.GetGroup())
		for _, r := range dp.GetRefusals() {
			remark := " refused " + refusalLine(r, called)
			if r.GetServingVersion() != "" {
				remark += "\n  it keeps serving version " + r.GetServingVersion() + " of it"
				if strings.HasPrefix(dp.GetUserAgent(), "envoy") {
					remark += ", until it restarts"
				}
			}
			add(dp.GetId(), remark)
		}
		for _, w := range dp.GetWarnings() {
			add(dp.GetId(), ": "+called.In(w))
		}
	}
	for _, remark := range order {
		t.Text("\n%s%s", several(by[remark]), remark)
	}
}

// several lists a few ids and counts the rest.
func several(ids []string) string {
	const few = 3
	switch n := len(ids); {
	case n == 1:
		return ids[0]
	case n <= few:
		return strings.Join(ids[:n-1], ", ") + " and " + ids[n-1]
	default:
		return fmt.Sprintf("%s and %d others", strings.Join(ids[:few-1], ", "), n-few+1)
	}
}

// refusalLine describes a NACK: the object, then the xDS resource.
func refusalLine(r *musterv1.Refusal, called display.Namer) string {
	var b strings.Builder
	xds := cmp.Or(r.GetResourceDisplayName(), r.GetResourceName())
	if objects := r.GetObjects(); len(objects) > 0 {
		b.WriteString(display.Title(objects[0]))
		if r.GetField() != "" {
			fmt.Fprintf(&b, " field %s", r.GetField())
		}
		fmt.Fprintf(&b, " (%s", rev(r.GetRevision()))
		if r.GetAuthor() != "" {
			fmt.Fprintf(&b, " by %s", r.GetAuthor())
		}
		fmt.Fprintf(&b, ", as %s %s)", shortType(r.GetTypeUrl()), xds)
	} else {
		fmt.Fprintf(&b, "%s %s (%s)", shortType(r.GetTypeUrl()), xds, rev(r.GetRevision()))
	}
	fmt.Fprintf(&b, ": %s", r.GetDetail())
	return strings.Join(strings.Fields(called.In(b.String())), " ") // one line, so that it cannot look like other output
}

// shortType returns Cluster for type.googleapis.com/envoy.config.cluster.v3.Cluster.
func shortType(url string) string { return url[strings.LastIndexAny(url, "./")+1:] }

func stateColour(s musterv1.DataPlaneState) string {
	switch s {
	case musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED:
		return cmdline.Green
	case musterv1.DataPlaneState_DATA_PLANE_STATE_STALE:
		return cmdline.Yellow
	case musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED:
		return cmdline.Red
	}
	return cmdline.Plain
}

func completeDataPlanes(a *cmdline.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return a.Complete(func(c *cmdline.Conn) ([]string, error) {
			resp, err := c.Fleet.ListDataPlanes(cmd.Context(), &musterv1.ListDataPlanesRequest{Group: c.Group})
			return each(resp.GetDataPlanes(), (*musterv1.DataPlane).GetId), err
		})
	}
}
