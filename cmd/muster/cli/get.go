package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func getCommand(a *cmdline.App) *cobra.Command {
	var revision, search string
	var part scopeFlags
	var reveal bool
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "get [KIND [ID] | KIND/ID]",
		Short: "Show resources of a group",
		Long: `Show all resources of a group, those of one kind, or a single one by its id or name. The
id of a credential is USERNAME/ID, and routes that share a name are SERVICE/NAME. The table
is sorted by name, JSON and YAML by id. Secrets are shown as *** unless you ask for them.`,
		Example: `  muster get -g edge
  muster get routes --selector team=a
  muster get --search "shop.example.com key-auth"
  muster get service shop -o yaml
  muster get service/shop -A
  muster get route/orders --revision r41`,
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: completeResources(a),
	}
	cmd.Flags().StringVar(&revision, "revision", "", "read this revision instead of the current one")
	cmd.Flags().BoolVar(&reveal, "reveal-secrets", false, "show private keys and credentials; needs a key with write access")
	cmd.Flags().StringSliceVarP(&part.selector, "selector", "l", nil, "list only objects with these labels, such as team=a")
	cmd.Flags().StringVar(&search, "search", "", "list only objects that have each of these words in their id, name, description, hosts, paths, nodes, plugin names or labels; a route also has those of its service")
	a.OwnerFlag(cmd, "list only the objects of this owner")
	a.GroupFlag(cmd)
	groups.add(a, cmd, "group", "revision")
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var at uint64
		err := part.parse(a)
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
			return cmdline.Usagef("--selector, --owner and --search filter a list: name a kind or nothing, not %s", key)
		} else if one && groups.several {
			return getInGroups(cmd.Context(), c, &groups, key, func(c *client) ([]*musterv1.StoredResource, error) {
				found, err := c.find(cmd.Context(), key, 0, reveal)
				return []*musterv1.StoredResource{found}, err
			})
		} else if one {
			return getOne(cmd.Context(), a, c, key, at, reveal)
		}
		kinds, err := kindArgs(args)
		if err != nil {
			return err
		}
		list := func(c *client) ([]*musterv1.StoredResource, error) {
			stored, _, err := c.pages(cmd.Context(), &musterv1.ListResourcesRequest{
				Group: c.Group, Settings: true, Kinds: kinds, Revision: at, PageSize: listPage, RevealSecrets: reveal, Search: search,
				Summaries: at == 0 && a.Output == "table",
			})
			return slices.DeleteFunc(stored, func(sr *musterv1.StoredResource) bool { return !part.Owns(sr.GetResource()) }), err
		}
		if groups.several {
			return getInGroups(cmd.Context(), c, &groups, resource.Key{}, list)
		}
		stored, err := list(c)
		if err != nil {
			return err
		}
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
		return a.Print(cmdline.Messages(stored), func(t *cmdline.Table) {
			var all []*musterv1.StoredResource
			if filtered { // a label must not select an object that the filter hides
				all, _, _ = c.pages(cmd.Context(), &musterv1.ListResourcesRequest{Group: c.Group, Settings: true, Kinds: kinds, Revision: at, PageSize: listPage})
			}
			resourceTable(t, stored, all, a.Env.Now(), c.namer(cmd.Context(), c.Group, at))
		})
	}
	return cmd
}

func getOne(ctx context.Context, a *cmdline.App, c *client, key resource.Key, revision uint64, reveal bool) error {
	found, err := c.find(ctx, key, revision, reveal)
	if err != nil {
		return c.noResource(err, key)
	}
	return a.Print(found, func(t *cmdline.Table) {
		if revision == 0 {
			found.Summary = c.summaryOf(ctx, resource.KeyOf(found.GetResource()))
		}
		resourceTable(t, []*musterv1.StoredResource{found}, nil, a.Env.Now(), c.namer(ctx, c.Group, revision))
	})
}

// summaryOf returns what a listing says about one object; nil if the server does not say.
func (c *client) summaryOf(ctx context.Context, key resource.Key) *musterv1.ObjectSummary {
	if !hasHealth(key.Kind) && key.Kind != musterv1.Kind_KIND_SSL {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if resp, err := musterv1.NewInspectServiceClient(c.Servers).DescribeObject(ctx, &musterv1.DescribeObjectRequest{Group: c.Group, Key: key.Proto()}); err == nil {
		return resp.GetSummary()
	}
	// A search reads the whole kind, but also finds an object that is not published.
	stored, _, _ := c.pages(ctx, &musterv1.ListResourcesRequest{Group: c.Group, Kinds: []musterv1.Kind{key.Kind}, Search: key.ID, PageSize: listPage, Summaries: true})
	return plan.ByKey(stored)[key].GetSummary()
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

// keyArgs parses KIND ID or KIND/ID, with an id or a name; one is false if the arguments are a kind or nothing.
func keyArgs(args []string) (key resource.Key, one bool, err error) {
	switch {
	case len(args) == 0, len(args) == 1 && !strings.Contains(args[0], "/"):
		return resource.Key{}, false, nil
	case len(args) == 1:
		key, err = parseKey(args[0])
	case strings.Contains(args[0], "/") && !strings.HasPrefix(args[0], "credential"):
		err = cmdline.Usagef("%q is not a kind; quote a name that has spaces", args[0])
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

func parseKind(s string) (musterv1.Kind, error) {
	kind, err := resource.ParseKind(s)
	if err != nil {
		return kind, cmdline.Usagef("%s", strings.TrimPrefix(err.Error(), "resource: "))
	}
	return kind, nil
}

// completeResources completes kinds, then the objects of the kind as get shows them.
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
			server := &client{Conn: c}
			stored, _, err := server.List(cmd.Context(), 0, false, kind)
			return each(resourceRows(stored, nil, server.namer(cmd.Context(), c.Group)), func(row resourceRow) string {
				if withKind {
					return name + "/" + row.label
				}
				return row.label
			}), err
		})
	}
}
