package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/apply"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func getCommand(a *cmdline.App) *cobra.Command {
	var revision, search string
	var part scopeFlags
	var reveal bool
	cmd := &cobra.Command{
		Use:   "get [KIND [ID] | KIND/ID]",
		Short: "Show resources of a group",
		Long: `Show all resources of a group, those of one kind, or a single one by its id or name. The
id of a credential is USERNAME/ID. Secrets are shown as *** unless you ask for them.`,
		Example: `  muster get -g edge
  muster get routes --selector team=a
  muster get --search "shop.example.com key-auth"
  muster get service shop -o yaml
  muster get route/orders --revision r41`,
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: completeResources(a),
	}
	cmd.Flags().StringVar(&revision, "revision", "", "read this revision instead of the current one")
	cmd.Flags().BoolVar(&reveal, "reveal-secrets", false, "show private keys and credentials; needs a key with write access")
	cmd.Flags().StringSliceVar(&part.selector, "selector", nil, "list only objects with these labels, such as team=a")
	cmd.Flags().StringVar(&search, "search", "", "list only objects that have each of these words in their id, name, description, hosts, paths, nodes, plugin names or labels")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var at uint64
		err := part.parse()
		if err != nil {
			return err
		}
		filtered := search != "" || part.Limits()
		if revision != "" {
			if at, err = parseRev(revision); err != nil {
				return err
			}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		key, one, err := keyArgs(args)
		if err != nil {
			return err
		} else if one && filtered {
			return cmdline.Usagef("--selector and --search filter a list: name a kind or nothing, not %s", key)
		} else if one {
			return getOne(cmd.Context(), a, c, key, at, reveal)
		}
		kinds, err := kindArgs(args)
		if err != nil {
			return err
		}
		if search != "" { // which an older server would ignore
			if err := c.requireServer(cmd.Context(), level.Search, "--search"); err != nil {
				return err
			}
		}
		stored, _, err := c.pages(cmd.Context(), &musterv1.ListResourcesRequest{
			Group: c.Group, Settings: true, Kinds: kinds, Revision: at, PageSize: listPage, RevealSecrets: reveal, Search: search,
		})
		if err != nil {
			return err
		}
		stored = slices.DeleteFunc(stored, func(sr *musterv1.StoredResource) bool { return !part.Owns(sr.GetResource()) })
		if len(stored) == 0 {
			what := "no resources"
			if len(kinds) == 1 {
				what = "no " + resource.KindPlural(kinds[0])
			}
			if filtered {
				what += " that match"
			}
			a.Say("Group %s has %s.", c.Group, what)
		}
		return a.Print(cmdline.Messages(stored), func(t *cmdline.Table) { resourceTable(t, stored) })
	}
	return cmd
}

func getOne(ctx context.Context, a *cmdline.App, c *client, key resource.Key, revision uint64, reveal bool) error {
	found, err := c.find(ctx, key, revision, reveal)
	if err != nil {
		return c.noResource(err, key)
	}
	return a.Print(found, func(t *cmdline.Table) {
		resourceTable(t, []*musterv1.StoredResource{found})
	})
}

// noResource adds to "not found" how to see what there is.
func (c *client) noResource(err error, key resource.Key) error {
	if status.Code(err) != codes.NotFound {
		return c.noRevision(err)
	}
	if info, ok := cmdline.Detail[*errdetails.ErrorInfo](err); ok && info.GetMetadata()["key"] == "" {
		return c.noGroup(err)
	}
	return &cmdline.Failure{
		Err: err, Code: cmdline.ExitNotFound,
		Try: fmt.Sprintf("muster get %s -g %s", resource.KindPlural(key.Kind), cmdline.ShellQuote(c.Group)),
	}
}

func resourceTable(t *cmdline.Table, stored []*musterv1.StoredResource) {
	t.Header("RESOURCE", "NAME", "REVISION", "AUTHOR", "SUMMARY")
	for _, sr := range stored {
		t.Row(resource.KeyOf(sr.GetResource()).String(), cmdline.OrDash(apply.NameField(sr.GetResource())), rev(sr.GetRevision()), cmdline.OrDash(sr.GetAuthor()), resourceSummary(sr.GetResource()))
	}
}

// resourceSummary returns the fields by which users recognise a resource.
func resourceSummary(r *musterv1.Resource) string {
	var parts []string
	add := func(values ...string) {
		for _, v := range values {
			if v != "" {
				parts = append(parts, v)
			}
		}
	}
	switch {
	case r.GetService() != nil:
		s := r.GetService()
		add(few(s.GetHosts()), s.GetPathPrefix(), upstreamSummary(s.GetUpstream(), s.GetUpstreamId()), pluginNames(s.GetPlugins()))
	case r.GetRoute() != nil:
		rt := r.GetRoute()
		add(strings.Join(rt.GetMethods(), ","), few(rt.GetHosts()), few(rt.GetUris()))
		if rt.GetServiceId() != "" {
			add("→ service/" + rt.GetServiceId())
		}
		add(upstreamSummary(rt.GetUpstream(), rt.GetUpstreamId()), pluginNames(rt.GetPlugins()))
		if rt.GetPluginConfigId() != "" {
			add("plugin_config/" + rt.GetPluginConfigId())
		}
		if len(rt.GetListenerIds()) > 0 {
			add("on " + few(rt.GetListenerIds()))
		}
		if rt.Status != nil && rt.GetStatus() == 0 {
			add("disabled")
		}
	case r.GetStreamRoute() != nil:
		sr := r.GetStreamRoute()
		where := fmt.Sprintf("port %d", sr.GetServerPort())
		if sr.GetListenerId() != "" {
			where = "on " + sr.GetListenerId()
		}
		add(where, sr.GetSni(), upstreamSummary(sr.GetUpstream(), sr.GetUpstreamId()))
	case r.GetListener() != nil:
		l := r.GetListener()
		add(cmp.Or(l.GetProtocol(), "http"), net.JoinHostPort(l.GetAddress(), fmt.Sprint(l.GetPort())))
		if len(l.GetSslIds()) > 0 {
			add("ssl/" + few(l.GetSslIds()))
		}
	case r.GetUpstream() != nil:
		add(upstreamSummary(r.GetUpstream(), ""))
	case r.GetPluginConfig() != nil:
		add(pluginNames(r.GetPluginConfig().GetPlugins()))
	case r.GetConsumerGroup() != nil:
		add(pluginNames(r.GetConsumerGroup().GetPlugins()))
	case r.GetConsumer() != nil:
		add(r.GetConsumer().GetDesc(), pluginNames(r.GetConsumer().GetPlugins()))
		if id := r.GetConsumer().GetGroupId(); id != "" {
			add("consumer_group/" + id)
		}
	case r.GetCredential() != nil:
		add(pluginNames(r.GetCredential().GetPlugins()))
	case r.GetSsl() != nil:
		add(r.GetSsl().GetType(), few(r.GetSsl().GetSnis()))
		if r.GetSsl().GetClient() != nil {
			add("client certificates")
		}
	case r.GetGlobalRule() != nil:
		add(pluginNames(r.GetGlobalRule().GetPlugins()))
	case r.GetXdsResource() != nil:
		add(strings.TrimPrefix(r.GetXdsResource().GetResource().GetTypeUrl(), "type.googleapis.com/"))
	case r.GetSettings() != nil:
		if proxies := r.GetSettings().GetTrustedProxies(); proxies != nil {
			add("behind " + few(proxies.GetAddresses()))
		}
		if r.GetSettings().GetProxyProtocol() {
			add("PROXY protocol")
		}
		if log := r.GetSettings().GetAccessLog(); log != nil && log.Enabled != nil && !log.GetEnabled() {
			add("no access log")
		} else if log.GetOtlpEndpoint() != "" {
			add("access log to " + log.GetOtlpEndpoint())
		}
	}
	return strings.Join(parts, " ")
}

func few(values []string) string {
	const most = 3
	if len(values) > most {
		return strings.Join(values[:most], ",") + fmt.Sprintf(",+%d", len(values)-most)
	}
	return strings.Join(values, ",")
}

func upstreamSummary(u *musterv1.Upstream, id string) string {
	switch {
	case id != "":
		return "→ upstream/" + id
	case u == nil:
		return ""
	}
	nodes := make([]string, len(u.GetNodes()))
	for i, n := range u.GetNodes() {
		nodes[i] = n.GetHost()
		if n.GetPort() != 0 {
			nodes[i] = fmt.Sprintf("%s:%d", n.GetHost(), n.GetPort())
		}
	}
	if len(nodes) == 0 {
		return "→ no nodes"
	}
	return "→ " + few(nodes)
}

// pluginNames lists the plugins of a resource.
func pluginNames(plugins map[string]*structpb.Struct) string {
	if len(plugins) == 0 {
		return ""
	}
	return "[" + strings.Join(slices.Sorted(maps.Keys(plugins)), ",") + "]"
}

// keyArgs parses KIND ID or KIND/ID; one is false if the arguments are a kind or nothing.
func keyArgs(args []string) (key resource.Key, one bool, err error) {
	switch {
	case len(args) == 0, len(args) == 1 && !strings.Contains(args[0], "/"):
		return resource.Key{}, false, nil
	case len(args) == 1:
		key, err = parseKey(args[0])
	default:
		key, err = parseKey(args[0] + "/" + args[1])
	}
	return key, err == nil, err
}

// kindArgs parses a kind; without one it means every kind.
func kindArgs(args []string) ([]musterv1.Kind, error) {
	if len(args) == 0 {
		return nil, nil
	}
	kind, err := parseKind(args[0])
	return []musterv1.Kind{kind}, err
}

func parseKey(s string) (resource.Key, error) {
	key, err := resource.ParseKey(s)
	if err != nil {
		return key, cmdline.Usagef("%s", strings.TrimPrefix(err.Error(), "resource: "))
	}
	return key, nil
}

func parseKind(s string) (musterv1.Kind, error) {
	kind, err := resource.ParseKind(s)
	if err != nil {
		return kind, cmdline.Usagef("%s", strings.TrimPrefix(err.Error(), "resource: "))
	}
	return kind, nil
}

// completeResources completes kinds, then the ids of the kind.
func completeResources(a *cmdline.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 && !strings.Contains(toComplete, "/") {
			kinds := make([]string, 0, len(resource.Kinds()))
			for _, k := range resource.Kinds() {
				kinds = append(kinds, resource.KindName(k))
			}
			return kinds, cobra.ShellCompDirectiveNoFileComp
		}
		name, withKind := toComplete, true
		if len(args) > 0 {
			name, withKind = args[0], false
		}
		name, _, _ = strings.Cut(name, "/")
		kind, err := resource.ParseKind(name)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return a.Complete(func(c *cmdline.Conn) ([]string, error) {
			stored, _, err := (&client{Conn: c}).List(cmd.Context(), 0, false, kind)
			return each(stored, func(sr *musterv1.StoredResource) string {
				id := resource.KeyOf(sr.GetResource()).ID
				if withKind {
					id = name + "/" + id
				}
				return id
			}), err
		})
	}
}
