package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
)

func (a *app) dpCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dp",
		Short: "Watch the data planes of a group",
		Args:  noArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.dpStatusCommand(), a.dpForgetCommand())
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

// watchInterval is how often --watch refreshes.
const watchInterval = 2 * time.Second

func (a *app) dpStatusCommand() *cobra.Command {
	var s dpStatus
	cmd := &cobra.Command{
		Use:   "status [ID ...]",
		Short: "Show the sync status of each data plane: what it has acknowledged or refused",
		Long: `Show the data planes of a group: SYNCED (acknowledged everything), STALE (connected,
behind), NACKED (refused something), OFFLINE (not connected). The table is followed by
each refusal, with the object, its author and revision and the data plane's error, and by
the data planes that servers rejected, with the reason.`,
		Example: `  muster dp status -g edge
  muster dp status -A --state nacked --exit-code
  muster dp status envoy-1 --types
  muster dp status -o json`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: a.completeDataPlanes,
	}
	fl := cmd.Flags()
	fl.BoolVar(&s.types, "types", false, "show each xDS type")
	fl.BoolVarP(&s.all, "all-groups", "A", false, "show the data planes of every group")
	fl.StringSliceVar(&s.states, "state", nil, "only data planes in this state: synced, stale, nacked, offline; may be repeated")
	fl.BoolVar(&s.exitCode, "exit-code", false, "exit with 7 if a listed data plane refuses something, or an object cannot be compiled")
	fl.BoolVarP(&s.watch, "watch", "w", false, "refresh every 2 seconds until interrupted")
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions([]string{"synced", "stale", "nacked", "offline"}, cobra.ShellCompDirectiveNoFileComp))
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("all-groups", "group")
	cmd.MarkFlagsMutuallyExclusive("watch", "exit-code")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s.ids = args
		for i, name := range s.states {
			s.states[i] = strings.ToUpper(name)
			if _, ok := musterv1.DataPlaneState_value["DATA_PLANE_STATE_"+s.states[i]]; !ok {
				return usagef("--state %q is not one of synced, stale, nacked, offline", name)
			}
		}
		c, err := a.connect()
		if err != nil {
			return err
		}
		defer c.close()
		if s.watch {
			return a.watch(cmd.Context(), watchInterval, func() error { return c.showDataPlanes(cmd.Context(), s) })
		}
		return c.showDataPlanes(cmd.Context(), s)
	}
	return cmd
}

func (c *client) showDataPlanes(ctx context.Context, s dpStatus) error {
	a := c.app
	req := &musterv1.ListDataPlanesRequest{Group: c.group, Types: s.types, Ids: s.ids, AllGroups: s.all}
	where, flag := "group "+c.group, "-g "+shellQuote(c.group)
	if s.all {
		req.Group, where, flag = "", "any group", "-A"
	}
	resp, err := c.fleet.ListDataPlanes(ctx, req)
	if s.all {
		err = c.orOlderServer(ctx, err, level.Oldest, "--all-groups")
	}
	if err != nil {
		return c.noGroup(err)
	}
	if why := resp.GetWithheld(); why != "" {
		a.say("Data planes are not receiving the newest revision of group %s: %s", c.group, why)
	}
	dps := resp.GetDataPlanes()
	if len(s.ids) > 0 && len(dps) == 0 {
		return &failure{err: fmt.Errorf("%s has no data plane %s", where, strings.Join(s.ids, ", ")), code: exitNotFound, try: "muster dp status " + flag}
	}
	switch {
	case len(dps) == 0 && s.all:
		a.say("No data plane has connected yet.")
	case len(dps) == 0:
		a.say("No data plane has connected to group %s yet.\nTry: muster bootstrap envoy -g %s > envoy.yaml && envoy -c envoy.yaml", c.group, shellQuote(c.group))
	}
	summary := summaryOf(dps)
	if len(s.states) > 0 {
		dps = slices.DeleteFunc(dps, func(dp *musterv1.DataPlane) bool { return !slices.Contains(s.states, short(dp.GetState())) })
	}
	called := c.refused(ctx, dps)
	faults := c.showFaults(ctx, resp.GetCompileReports(), dps)
	err = a.print(messages(dps), func(t *table) {
		if len(dps) > 0 {
			a.dataPlaneTable(t, dps, s.all)
		}
		if len(s.ids) == 0 {
			a.relayTable(t, resp.GetRelays(), resp.GetGroupRevision())
		}
		for _, dp := range dps {
			if len(dp.GetTypes()) > 0 {
				a.typeTable(t, dp)
			}
		}
		a.remarks(t, dps, called)
		for _, paragraph := range faults {
			t.text("\n%s", paragraph)
		}
		if len(s.ids) == 0 && summary != "" {
			t.text("\n%s", summary)
		}
	})
	for _, line := range resp.GetUpgrades() {
		a.say("%s", line)
	}
	if len(s.ids) == 0 {
		a.sayTurnedAway(resp.GetTurnedAway())
	}
	if n := slices.IndexFunc(dps, func(dp *musterv1.DataPlane) bool { return len(dp.GetRefusals()) > 0 }); err == nil && s.exitCode && n >= 0 {
		return &failure{err: fmt.Errorf("data plane %s refuses something", dps[n].GetId()), code: exitTimeout}
	}
	if reports := resp.GetCompileReports(); err == nil && s.exitCode && len(reports) > 0 {
		return &failure{err: errors.New(faultSummary(reports[0])), code: exitTimeout}
	}
	return err
}

// summaryOf counts data planes by state; it is empty for one or none.
func summaryOf(dps []*musterv1.DataPlane) string {
	if len(dps) < 2 {
		return ""
	}
	count := map[musterv1.DataPlaneState]int{}
	for _, dp := range dps {
		count[dp.GetState()]++
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(count)) {
		parts = append(parts, fmt.Sprintf("%d %s", count[state], short(state)))
	}
	return plural(len(dps), "data plane") + ": " + strings.Join(parts, ", ")
}

// sayTurnedAway lists the data planes that servers rejected, newest first, on stderr: the data on
// stdout is the list of accepted ones.
func (a *app) sayTurnedAway(all []*musterv1.TurnedAway) {
	const most = 10
	for _, t := range all[:min(len(all), most)] {
		who := "A client"
		if t.GetId() != "" {
			who = fmt.Sprintf("Data plane %s of group %s", t.GetId(), orDash(t.GetGroup()))
		}
		times := "once"
		if t.GetTimes() > 1 {
			times = fmt.Sprintf("%d times", t.GetTimes())
		}
		a.say("%s at %s was rejected %s by %s, last %s: %s", who, t.GetAddress(), times, t.GetServer(), a.ago(t.GetLastAt()), t.GetReason())
	}
	if n := len(all) - most; n > 0 {
		a.say("%d others were rejected.", n)
	}
}

func (a *app) dpForgetCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget ID ...",
		Short: "Remove disconnected data planes from the list",
		Long: `Remove OFFLINE data planes from the list. Servers do so automatically after seven days. A
data plane that reconnects is listed again.`,
		Example:           "  muster dp forget envoy-1 envoy-2 -g edge",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeDataPlanes,
	}
	a.groupFlag(cmd)
	cmd.RunE = a.connected(func(cmd *cobra.Command, args []string, c *client) error {
		for _, id := range args {
			if _, err := c.fleet.ForgetDataPlane(cmd.Context(), &musterv1.ForgetDataPlaneRequest{Group: c.group, Id: id}); err != nil {
				return err
			}
			a.say("Removed %s.", id)
		}
		return nil
	})
	return cmd
}

func (a *app) dataPlaneTable(t *table, dps []*musterv1.DataPlane, groups bool) {
	// The column is only for groups with relays.
	via := slices.ContainsFunc(dps, func(dp *musterv1.DataPlane) bool { return dp.GetRelay() != "" })
	header := []string{"ID", t.paint(plain, "STATE"), "REVISION", "LAG", "AGENT", "PROTOCOL", "ADDRESS", "LAST SEEN"}
	if via {
		header = append(header, "RELAY")
	}
	if groups {
		header = slices.Insert(header, 0, "GROUP")
	}
	t.header(header...)
	for _, dp := range dps {
		lag := lagOf(dp.GetLag())
		revision := rev(dp.GetRevision())
		if dp.GetRevision() != dp.GetGroupRevision() {
			revision += "/" + strconv.FormatUint(dp.GetGroupRevision(), 10)
		}
		seen := a.ago(dp.GetLastSeen())
		if dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			seen = "now"
		}
		row := []string{dp.GetId(), t.paint(stateColour(dp.GetState()), short(dp.GetState())), revision, lag,
			orDash(dp.GetUserAgent()), orDash(dp.GetProtocol()), orDash(dp.GetAddress()), seen}
		if via {
			row = append(row, orDash(wayOf(dp)))
		}
		if groups {
			row = slices.Insert(row, 0, dp.GetGroup())
		}
		t.row(row...)
	}
}

func lagOf(d *durationpb.Duration) string {
	if d == nil || d.AsDuration() <= 0 {
		return "-"
	}
	return shortDuration(d.AsDuration())
}

// wayOf lists the relays between the server and the data plane.
func wayOf(dp *musterv1.DataPlane) string {
	var way []string
	for _, h := range dp.GetHops() {
		way = append(way, h.GetRelay())
	}
	return strings.Join(way, " > ")
}

// relayTable shows the relays of the group, if any.
func (a *app) relayTable(t *table, relays []*musterv1.Relay, current uint64) {
	if len(relays) == 0 {
		return
	}
	t.text("")
	t.header("RELAY", t.paint(plain, "STATE"), "REVISION", "LAG", "BELOW", "DATA PLANES", "VERSION", "ADDRESS", "LAST SEEN")
	for _, r := range relays {
		state, colour, seen := "CONNECTED", green, "now"
		if !r.GetConnected() {
			state, colour, seen = "OFFLINE", plain, a.ago(r.GetLastSeen())
		} else if r.GetServedRevision() != current {
			state, colour = "STALE", yellow
		}
		revision := rev(r.GetServedRevision())
		if r.GetServedRevision() != current {
			revision += "/" + strconv.FormatUint(current, 10)
		}
		below := r.GetRelay()
		if below == "" {
			below = r.GetServer()
		}
		t.row(r.GetId(), t.paint(colour, state), revision, lagOf(r.GetLag()), orDash(below),
			strconv.FormatUint(uint64(r.GetDataPlanes()), 10), orDash(r.GetVersion()), orDash(r.GetAddress()), seen)
	}
}

func (a *app) typeTable(t *table, dp *musterv1.DataPlane) {
	t.text("\n%s by type:", dp.GetId())
	t.header("  TYPE", t.paint(plain, "STATE"), "ACKED", "SENT", "SUBSCRIBED")
	for _, ty := range dp.GetTypes() {
		subs := strconv.FormatUint(uint64(ty.GetSubscriptions()), 10)
		if ty.GetWildcard() {
			subs = "all"
		}
		t.row("  "+shortType(ty.GetTypeUrl()), t.paint(stateColour(ty.GetState()), short(ty.GetState())), rev(ty.GetAckedRevision()), rev(ty.GetSentRevision()), subs)
	}
}

// remarks prints what data planes refused or do not support, once for all with the same remark.
func (a *app) remarks(t *table, dps []*musterv1.DataPlane, called names) {
	var order []string
	by := map[string][]string{} // ids
	add := func(id, remark string) {
		if by[remark] == nil {
			order = append(order, remark)
		}
		by[remark] = append(by[remark], id)
	}
	for _, dp := range dps {
		if dp.GetLevel() != 0 && dp.GetLevel() < dp.GetGroupLevel() {
			continue // it is too old, which explains all that it refuses
		}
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
			add(dp.GetId(), ": "+called.in(w))
		}
	}
	for _, remark := range order {
		t.text("\n%s%s", several(by[remark]), remark)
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
func refusalLine(r *musterv1.Refusal, called names) string {
	var b strings.Builder
	if objects := r.GetObjects(); len(objects) > 0 {
		b.WriteString(called.of(resource.KeyFromProto(objects[0])))
		if r.GetField() != "" {
			fmt.Fprintf(&b, " field %s", r.GetField())
		}
		fmt.Fprintf(&b, " (%s", rev(r.GetRevision()))
		if r.GetAuthor() != "" {
			fmt.Fprintf(&b, " by %s", r.GetAuthor())
		}
		fmt.Fprintf(&b, ", as %s %s)", shortType(r.GetTypeUrl()), r.GetResourceName())
	} else {
		fmt.Fprintf(&b, "%s %s (%s)", shortType(r.GetTypeUrl()), r.GetResourceName(), rev(r.GetRevision()))
	}
	fmt.Fprintf(&b, ": %s", r.GetDetail())
	return strings.Join(strings.Fields(b.String()), " ") // one line, so that it cannot look like other output
}

// shortType returns Cluster for type.googleapis.com/envoy.config.cluster.v3.Cluster.
func shortType(url string) string { return url[strings.LastIndexAny(url, "./")+1:] }

func stateColour(s musterv1.DataPlaneState) string {
	switch s {
	case musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED:
		return green
	case musterv1.DataPlaneState_DATA_PLANE_STATE_STALE:
		return yellow
	case musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED:
		return red
	}
	return plain
}

func (a *app) completeDataPlanes(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	return a.complete(func(c *client) ([]string, error) {
		resp, err := c.fleet.ListDataPlanes(cmd.Context(), &musterv1.ListDataPlanesRequest{Group: c.group})
		return each(resp.GetDataPlanes(), (*musterv1.DataPlane).GetId), err
	})
}
