package cli

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

const (
	// topPoll is the time between calls, and topPatience how long the first figures may take.
	topPoll, topPatience = time.Second, time.Minute
	// topWindow is the longest time that the server's figures cover.
	topWindow = 5 * time.Minute
)

func topCommand(a *cmdline.App) *cobra.Command {
	req := &musterv1.GetTrafficRequest{}
	cmd := &cobra.Command{
		Use:   "top [service/NAME | route/NAME]",
		Short: "Show the requests, errors and latency of a group, a service or a route",
		Long: `Show the requests, errors and latency of a group with its busiest services and routes, of one
service with its routes, or of one route. The figures cover up to the last 5 minutes.

Data planes count only while somebody watches, so the command first waits 5 to 15 seconds,
unless the group is already watched. Errors are 5xx responses and requests without a complete
response. A second table has them and the 4xx responses by status, and says whether the gateway or
the application answered. The output says how many data planes the figures cover: about 200 at most.`,
		Example: `  muster top -g edge
  muster top service/orders --watch
  muster top --sort errors --for 1m -o json | jq '.routes[0]'`,
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: completeTop(a),
	}
	sort := cmd.Flags().String("sort", "requests", "order of the rows: requests, errors or latency (the 90th percentile)")
	cmd.Flags().Uint32Var(&req.Limit, "limit", 20, "maximum number of services, and of routes")
	least := cmd.Flags().Duration("for", 0, "wait until the figures cover this long, at most 5m")
	watch := cmd.Flags().BoolP("watch", "w", false, "keep showing new figures until interrupted")
	cmd.MarkFlagsMutuallyExclusive("for", "watch")
	_ = cmd.RegisterFlagCompletionFunc("sort", cobra.FixedCompletions([]string{"requests", "errors", "latency"}, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		ctx := cmd.Context()
		req.Group, req.Sort = c.Group, map[string]musterv1.TrafficOrder{
			"requests": musterv1.TrafficOrder_TRAFFIC_ORDER_REQUESTS, "errors": musterv1.TrafficOrder_TRAFFIC_ORDER_ERRORS, "latency": musterv1.TrafficOrder_TRAFFIC_ORDER_LATENCY,
		}[*sort]
		switch {
		case req.GetSort() == musterv1.TrafficOrder_TRAFFIC_ORDER_UNSPECIFIED:
			return cmdline.Usagef("--sort must be requests, errors or latency, not %q", *sort)
		case *least < 0 || *least > topWindow:
			return cmdline.Usagef("--for must be between 0s and 5m")
		case req.GetLimit() == 0:
			return cmdline.Usagef("--limit must be at least 1")
		}
		if err := c.chooseTop(ctx, args, req); err != nil {
			return err
		}
		for shown := (*musterv1.GetTrafficResponse)(nil); shown == nil || *watch; {
			resp, err := c.awaitTraffic(ctx, req, shown, *least)
			if err != nil {
				return err
			}
			if err := a.Print(resp, func(t *cmdline.Table) {
				if *watch && a.Env.StdoutTTY {
					fmt.Fprint(a.Env.Stdout, "\x1b[H\x1b[2J")
				} else if shown != nil {
					t.Text("")
				}
				topTable(t, c.Group, resp)
			}); err != nil {
				return err
			}
			shown = resp
		}
		return nil
	})
	return cmd
}

func completeTop(a *cmdline.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 && !strings.Contains(toComplete, "/") {
			return []string{"service", "route"}, cobra.ShellCompDirectiveNoFileComp
		}
		return completeResources(a)(cmd, args, toComplete)
	}
}

// chooseTop sets the service or route that the arguments name, if any.
func (c *client) chooseTop(ctx context.Context, args []string, req *musterv1.GetTrafficRequest) error {
	if len(args) == 0 {
		return nil
	}
	key, _, err := keyArgs(args)
	if err != nil {
		return err
	}
	id := map[musterv1.Kind]*string{musterv1.Kind_KIND_SERVICE: &req.Service, musterv1.Kind_KIND_ROUTE: &req.Route}[key.Kind]
	if id == nil {
		return &cmdline.UsageError{Err: fmt.Errorf("%q is not a service or route, such as service/orders", args[0]), Try: "muster top --help"}
	}
	found, err := c.find(ctx, key, 0, false)
	if status.Code(err) == codes.NotFound {
		found, err = c.findStable(ctx, key, err)
	}
	if err != nil {
		return c.noResource(err, key)
	}
	*id = resource.KeyOf(found.GetResource()).ID
	return nil
}

// awaitTraffic polls until there are figures of at least some time, and newer ones than shown, which may be nil. Once
// the server has responded, it waits through elections.
func (c *client) awaitTraffic(ctx context.Context, req *musterv1.GetTrafficRequest, shown *musterv1.GetTrafficResponse, least time.Duration) (*musterv1.GetTrafficResponse, error) {
	began := time.Now()
	for first := shown == nil; ; first = false {
		resp, err := musterv1.NewTopServiceClient(c.Servers).GetTraffic(ctx, req)
		covered, late := resp.GetUntil().AsTime().Sub(resp.GetSince().AsTime()), time.Since(began) > least+topPatience
		switch code := status.Code(err); {
		case err != nil && (first || late || (code != codes.Unavailable && code != codes.DeadlineExceeded)):
			return nil, c.noGroup(err)
		case resp.GetUntil().AsTime().After(shown.GetUntil().AsTime()) && covered >= least-time.Second: // intervals are not exact
			return resp, nil
		case late:
			return nil, &cmdline.Failure{Err: status.Error(codes.Unavailable, "counting began again and again, as it does when the leader changes"), Code: cmdline.ExitUnavailable, Try: "muster doctor"}
		case first:
			c.App.Say("Counting requests...")
		}
		if !sleep.For(ctx, topPoll) {
			return nil, ctx.Err()
		}
	}
}

func topTable(t *cmdline.Table, group string, resp *musterv1.GetTrafficResponse) {
	if resp.GetPartial() && !anyCounted(resp) {
		t.Text("The traffic is unknown: %s counting (see %s).", coverage(resp), manual.URL("docs/traffic/observability.md#live-traffic"))
		return
	}
	t.Header("NAME", "SERVICE", "REQ/S", "REQUESTS", "ERRORS", "4XX", "P50", "P90", "P99", "MAIN ERROR")
	shared := false
	row := func(name, service string, f *musterv1.TrafficFigures) {
		if f.GetSharedRequests() > 0 {
			name, shared = name+" *", true
		}
		t.Row(name, cmdline.OrDash(service), strconv.FormatFloat(f.GetRequestsPerSecond(), 'f', 1, 64), strconv.FormatUint(f.GetRequests(), 10),
			percentOf(f.GetErrors(), f.GetRequests()), percentOf(f.GetClientErrors(), f.GetRequests()), latency(f.GetP50Ms()), latency(f.GetP90Ms()), latency(f.GetP99Ms()),
			mainError(f))
	}
	if resp.GetKey() == nil {
		row("group/"+group, "", resp.GetTotal())
	} else {
		row(display.Title(resp.GetKey()), "", resp.GetTotal())
	}
	for _, rows := range [][]*musterv1.TrafficRow{resp.GetServices(), resp.GetRoutes()} {
		for _, r := range rows {
			row(display.Title(r.GetKey()), cmp.Or(r.GetService().GetDisplayName(), r.GetService().GetId()), r.GetFigures())
		}
	}
	errorsTable(t, resp.GetTotal())
	t.Text("\nLast %s; counting since %s; %s counting.", cmdline.ExactDuration(resp.GetUntil().AsTime().Sub(resp.GetSince().AsTime()).Round(time.Second)),
		resp.GetCountingSince().AsTime().Format(time.RFC3339), coverage(resp))
	switch {
	case resp.GetSample() > 1:
		t.Text("These are not totals, but the figures of a sample: one in %d data planes.", resp.GetSample())
	case resp.GetPartial():
		t.Text("These are not totals: some data planes did not count, or not all the time (see %s).", manual.URL("docs/traffic/observability.md#live-traffic"))
	}
	if services, routes := int(resp.GetServicesTotal())-len(resp.GetServices()), int(resp.GetRoutesTotal())-len(resp.GetRoutes()); services+routes > 0 {
		t.Text("Not shown: %s and %s with requests; see --limit.", cmdline.Plural(services, "service"), cmdline.Plural(routes, "route"))
	}
	if n := resp.GetUnroutedRequests(); n > 0 {
		t.Text("%s matched no route.", cmdline.Plural(int(n), "request"))
	}
	if n := resp.GetOmittedRequests(); n > 0 {
		t.Text("Too many routes are busy: the figures of services and routes lack up to %s.", cmdline.Plural(int(n), "request"))
	}
	if shared {
		t.Text("* Includes the requests of others with the same service and route names. Rename them to tell them apart.")
	}
}

// anyCounted reports whether the figures are of any data plane at all.
func anyCounted(resp *musterv1.GetTrafficResponse) bool {
	for _, p := range resp.GetPoints() {
		if p.GetCoveredDataPlanes() > 0 || p.GetFigures().GetRequests() > 0 {
			return true
		}
	}
	return false
}

func coverage(resp *musterv1.GetTrafficResponse) string {
	return fmt.Sprintf("%d of %s", resp.GetCoveredDataPlanes(), cmdline.Plural(int(resp.GetConnectedDataPlanes()), "connected data plane"))
}

// percentOf never rounds a few to none.
func percentOf(n, all uint64) string {
	switch share := 100 * float64(n) / float64(max(all, 1)); {
	case all == 0:
		return "-"
	case n > 0 && share < 0.1:
		return "<0.1%"
	default:
		return fmt.Sprintf("%.1f%%", share)
	}
}

// latency shows a percentile no more exactly than the histogram knows it.
func latency(milliseconds float64) string {
	switch bounds := wire.TrafficBounds(); {
	case milliseconds == 0:
		return "-"
	case milliseconds <= bounds[0]:
		return fmt.Sprintf("<%.0fms", bounds[0])
	case milliseconds >= bounds[len(bounds)-1]:
		return fmt.Sprintf(">%.0fs", milliseconds/1000)
	case milliseconds >= 1000:
		return fmt.Sprintf("%.1fs", milliseconds/1000)
	}
	return fmt.Sprintf("%.0fms", milliseconds)
}
