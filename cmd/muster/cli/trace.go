package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

func traceCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	req := &musterv1.TraceRequestRequest{}
	cmd := &cobra.Command{
		Use:   "trace URL",
		Short: "Show which route, plugins and upstream would handle a request, without sending it",
		Long: `Show the listener, route and service that would handle a request, its plugins in the order in
which they run and where each is set, and the upstream with its nodes. If no route matches,
show the nearest routes and why each does not.

The request is not sent and no plugin runs, so credentials and limits are not checked.
With --file the answer is for the group as "muster apply" would leave it; nothing is changed.
During a rollout the answer is for its candidate, unless --stable is set.`,
		Example: `  muster trace https://api.example.com/orders/42 -g edge
  muster trace -X POST -H 'X-Version: 2' http://api.example.com/orders
  muster trace -f shop.yaml http://api.example.com/orders -o json`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	fl := cmd.Flags()
	fl.StringVarP(&req.Method, "method", "X", "GET", "HTTP method")
	fl.StringArrayVarP(&req.Headers, "header", "H", nil, "request header as 'Name: value'; may be repeated")
	fl.StringVar(&req.ClientAddress, "client-address", "", "IP address that the connection comes from (default 192.0.2.1)")
	fl.StringVar(&req.Listener, "listener", "", "id or name of the listener (default: the one with the URL's port, else http or https)")
	fl.BoolVar(&req.Stable, "stable", false, "during a rollout, answer for the data planes outside its cohort")
	files.add(cmd)
	cmd.MarkFlagsMutuallyExclusive("stable", "file")
	a.OwnerFlag(cmd, "owner of the objects in the files")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if req.Url = args[0]; !strings.Contains(req.Url, "://") && !strings.HasPrefix(req.Url, "/") {
			req.Url = "http://" + req.Url // as curl does
		}
		if _, err := routing.Parse(req); err != nil {
			return cmdline.Usagef("%v", err)
		}
		var src *apply.Source
		if len(files.names) > 0 {
			req.Owner = a.Owner
			var err error
			if src, err = files.readForGroup(cmd.Context(), a); err != nil {
				return err
			}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		resp, err := c.trace(cmd.Context(), req, src)
		if err != nil {
			return err
		}
		if src != nil && len(req.GetChanges()) == 0 {
			resp.Notes = append(resp.Notes, "The files change nothing.")
		}
		return a.Print(resp, func(t *cmdline.Table) { traceTable(t, req, resp, src.Names().Or(c.namer(cmd.Context(), c.Group))) })
	}
	return cmd
}

// trace traces a request, with the changes that src would apply unless it is nil.
func (c *client) trace(ctx context.Context, req *musterv1.TraceRequestRequest, src *apply.Source) (*musterv1.TraceRequestResponse, error) {
	req.Group = c.Group
	if id := req.GetListener(); id != "" && id != "http" && id != "https" { // the server says if there is no such listener
		local := &client{Conn: c.Conn, stale: true} // a trace needs no quorum
		if found, err := local.find(ctx, resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: id}, 0, false); err == nil {
			req.Listener = found.GetResource().GetListener().GetId()
		}
	}
	if src != nil {
		d, err := src.Compare(ctx, c, false)
		if err != nil {
			return nil, err
		}
		req.Changes = d.Puts
		if proto.Size(req) > admin.MaxRequest {
			return nil, &cmdline.Failure{
				Err:  fmt.Errorf("the changed resources exceed the %d MiB that a trace can have", admin.MaxRequest>>20),
				Code: cmdline.ExitInvalid, Try: "muster trace with only the files that concern this request",
			}
		}
	}
	resp, err := musterv1.NewInspectServiceClient(c.Servers).TraceRequest(ctx, req)
	if err != nil && src != nil {
		err = c.explainTransaction(ctx, src, err, req.GetChanges())
	}
	return resp, c.noGroup(err)
}

// tracedName returns the display name in a key of a trace, or else the id.
func tracedName(key *musterv1.ResourceKey, id string) string {
	if !display.IsDerived(id) {
		return id
	}
	return cmp.Or(key.GetDisplayName(), id)
}

func routeNames(r *musterv1.TracedRoute) (route, service string) {
	return tracedName(r.GetKey(), r.GetId()), tracedName(r.GetServiceKey(), r.GetServiceId())
}

func sourceName(key *musterv1.ResourceKey) string {
	if key == nil {
		return "-"
	}
	return resource.KindName(key.GetKind()) + "/" + tracedName(key, key.GetId())
}

func traceTable(t *cmdline.Table, req *musterv1.TraceRequestRequest, resp *musterv1.TraceRequestResponse, names display.Namer) {
	result, colour := "forwarded, unless a plugin rejects it", cmdline.Green
	if resp.GetOutcome() != musterv1.TraceOutcome_TRACE_OUTCOME_FORWARDED {
		result, colour = names.In(resp.GetReason()), cmdline.Yellow
	}
	if resp.GetStatus() != 0 {
		result = fmt.Sprintf("%d, %s", resp.GetStatus(), result)
	}
	t.Row("Result:", t.Paint(colour, result))
	basis := rev(resp.GetRevision())
	if n := len(req.GetChanges()); n > 0 {
		basis += " with " + cmdline.Plural(n, "change") + ", not applied"
	}
	t.Row("Group:", req.GetGroup()+", "+basis)
	route, service := routeNames(resp.GetRoute())
	for _, row := range [][2]string{
		{"Listener:", cmp.Or(resp.GetListenerKey().GetDisplayName(), names.Name(resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: resp.GetListener()}))},
		{"Certificate:", cmp.Or(resp.GetSslKey().GetDisplayName(), names.Name(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: resp.GetSsl()}))},
		{"Path:", resp.GetPath()}, {"Service:", service}, {"Route:", route}, {"URI:", resp.GetRoute().GetUri()},
	} {
		if row[1] != "" {
			t.Row(row[:]...)
		}
	}
	pluginTable(t, resp.GetPlugins(), inConfiguration(names, resp.GetRoute().GetServiceId()))
	upstreamTable(t, resp.GetUpstreams(), names)
	for i, r := range resp.GetNearMisses() {
		if i == 0 {
			t.Text("")
			t.Header("NEAREST ROUTE", "SERVICE", "FIELD", "WHY NOT")
		}
		route, service := routeNames(r)
		service = cmdline.OrDash(service)
		for _, m := range r.GetMismatches() {
			t.Row(route, service, m.GetField(), oneLine(names.In(m.GetReason())))
			route, service = "", ""
		}
	}
	for _, note := range resp.GetNotes() {
		t.Text("\n%s", names.In(note))
	}
}

// inConfiguration also names the ids in the plugins of a service's route, which do not say their kind.
func inConfiguration(names display.Namer, service string) display.Namer {
	return names.Or(func(key resource.Key) string {
		name := strings.TrimPrefix(names.Key(resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: service + "/" + key.ID}).GetDisplayName(), service+"/")
		for _, kind := range []musterv1.Kind{musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_CONSUMER_GROUP, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE} {
			if name == "" {
				name = names.Key(resource.Key{Kind: kind, ID: key.ID}).GetDisplayName()
			}
		}
		return name
	})
}

func pluginTable(t *cmdline.Table, plugins []*musterv1.TracedPlugin, names display.Namer) {
	if len(plugins) == 0 {
		return
	}
	t.Text("")
	t.Header("ORDER", "PLUGIN", "SET ON", "CONFIGURATION")
	runs := 0
	for _, p := range plugins {
		order, config := "-", "skipped: "+names.In(p.GetSkipped())
		if p.GetSkipped() == "" {
			runs++
			text, _ := json.Marshal(p.GetConfig().AsMap()) // AsMap has only JSON values
			order, config = strconv.Itoa(runs), oneLine(names.In(string(text)))
		}
		t.Row(order, p.GetName(), sourceName(p.GetSource()), config)
	}
}

func upstreamTable(t *cmdline.Table, upstreams []*musterv1.TracedUpstream, names display.Namer) {
	const most = 20
	for i, up := range upstreams {
		if i == 0 {
			t.Text("")
			t.Header("UPSTREAM", "SHARE", "PATH", "NODE", "WEIGHT")
		}
		cells := []string{cmp.Or(up.GetTitle(), names.In(up.GetCluster())), fmt.Sprintf("%g%%", up.GetPercent()), up.GetPath()}
		nodes := up.GetNodes()
		for _, n := range nodes[:min(len(nodes), most)] {
			weight := strconv.FormatUint(uint64(n.GetWeight()), 10)
			if n.GetBackup() {
				weight += " (backup)"
			} else if n.GetWeight() == 0 { // a query to a registry
				weight = "-"
			}
			t.Row(append(cells, n.GetAddress(), weight)...)
			cells = []string{"", "", ""}
		}
		if len(nodes) == 0 {
			t.Row(append(cells, "-", "-")...)
		} else if len(nodes) > most {
			t.Row(append(cells, fmt.Sprintf("and %d more", len(nodes)-most), "")...)
		}
	}
}
