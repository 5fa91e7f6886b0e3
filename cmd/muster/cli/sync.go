package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/spf13/cobra"
)

// listPage is how many resources one request of a listing asks for.
const listPage = 1000

// list returns the group's resources of some kinds (none: all) at one revision
// (0: the current one), page by page.
func (c *client) list(ctx context.Context, revision uint64, reveal bool, kinds ...musterv1.Kind) ([]*musterv1.StoredResource, uint64, error) {
	return c.pages(ctx, &musterv1.ListResourcesRequest{Group: c.group, Settings: true, Kinds: kinds, Revision: revision, PageSize: listPage, RevealSecrets: reveal})
}

func (c *client) pages(ctx context.Context, req *musterv1.ListResourcesRequest) ([]*musterv1.StoredResource, uint64, error) {
	var all []*musterv1.StoredResource
	for {
		resp, err := c.ListResources(ctx, req)
		if err != nil {
			if i := slices.IndexFunc(req.GetKinds(), func(k musterv1.Kind) bool { return k >= musterv1.Kind_KIND_SETTINGS }); i >= 0 {
				err = c.orOlderServer(ctx, err, level.Oldest, "the kind "+resource.KindName(req.GetKinds()[i]))
			}
			return nil, 0, c.noRevision(err)
		}
		all = append(all, resp.GetResources()...)
		if resp.GetNextPageToken() == "" {
			return all, resp.GetRevision(), nil
		}
		// The rest of the same revision, even if newer ones are committed.
		req.Revision, req.PageToken = resp.GetRevision(), resp.GetNextPageToken()
	}
}

// deletions returns the deletions of stored resources that are missing in the files, children
// first, so that each is listed instead of cascading.
func (s *source) deletions(stored []*musterv1.StoredResource) []*musterv1.Change {
	var keys []resource.Key
	for _, sr := range stored {
		key := resource.KeyOf(sr.GetResource())
		if _, declared := s.places[key]; !declared && !s.foreign[key] && key.Kind != musterv1.Kind_KIND_SETTINGS { // files may omit it
			keys = append(keys, key)
		}
	}
	order := map[musterv1.Kind]int{}
	for i, k := range resource.Kinds() {
		order[k] = -i // referring resources come first
	}
	slices.SortFunc(keys, func(x, y resource.Key) int {
		if d := order[x.Kind] - order[y.Kind]; d != 0 {
			return d
		}
		if x.Less(y) {
			return -1
		}
		return 1
	})
	changes := make([]*musterv1.Change, len(keys))
	for i, k := range keys {
		changes[i] = &musterv1.Change{Action: &musterv1.Change_Delete{Delete: k.Proto()}}
	}
	return changes
}

// syncing is one use of the sync command.
type syncing struct {
	*app
	args  []string
	yes   bool
	watch bool
	write writeFlags
	scope scope
}

func (a *app) syncCommand() *cobra.Command {
	var files []string
	s := &syncing{app: a}
	cmd := &cobra.Command{
		Use:   "sync FILE|DIR|- ...",
		Short: "Make a group match the files exactly; deletes the rest",
		Long: `Make the group match the files exactly, as one transaction: create, update, and delete
resources that are not in the files. The command lists what it will delete and asks for
confirmation.

Several teams can share a group: with --selector or --kind the command sees only a part of it.

With --watch it keeps running and watches the files, including those of a mounted ConfigMap.
Changes made together form one transaction, which is committed once the files have been
unchanged for a second, or for five seconds if it deletes something. Missing, empty,
truncated or invalid files change nothing. It asks before deleting only at startup, and only
on a terminal.`,
		Example: `  muster sync config/ -g edge
  muster sync config/ -g edge --dry-run
  muster sync config/ -g edge --yes --wait
  muster sync team-a/ -g edge --selector team=a
  muster sync /etc/muster/config -g edge --watch`,
		Args: cobra.ArbitraryArgs,
	}
	a.filesFlag(cmd, &files)
	s.scope.add(cmd)
	cmd.Flags().BoolVarP(&s.yes, "yes", "y", false, "do not ask before deleting")
	cmd.Flags().BoolVar(&s.watch, "watch", false, "watch the files until interrupted")
	s.write.add(cmd)
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := s.scope.parse(); err != nil {
			return err
		}
		s.args = append(files, args...)
		if s.watch {
			return s.follow(cmd.Context())
		}
		src, err := a.readForGroup(cmd.Context(), s.args)
		if err != nil {
			return err
		}
		return s.sync(cmd.Context(), src, nil)
	}
	return cmd
}

// sync makes the group match what was read. ready may refuse deletions.
func (s *syncing) sync(ctx context.Context, src *source, ready func(deletions int) error) error {
	if len(src.blank) > 0 {
		// The program that should have written it has probably failed.
		return usagef("%s declares nothing, and sync would delete everything; write `services: []` if that is what you want", src.blank[0])
	}
	c, err := s.connect()
	if err != nil {
		return err
	}
	defer c.close()
	if err := s.scope.restrict(ctx, c, src); err != nil {
		return err
	}
	d, err := c.compare(ctx, src, true)
	if err != nil {
		return err
	}
	expected, err := s.write.base(d.revision)
	if err != nil {
		return err
	}
	deletions := d.deletions
	if ready != nil {
		if err := ready(len(deletions)); err != nil {
			return err
		}
	}
	if len(deletions) > 0 && !s.write.dryRun {
		s.say("%s in group %s missing in the files:", plural(len(deletions), "resource"), c.group)
		for i, del := range deletions {
			if i == 20 {
				s.say("  ... and %d more", len(deletions)-i)
				break
			}
			s.say("  %s", d.called.of(changeKey(del)))
		}
		action := fmt.Sprintf("delete %s from group %s", plural(len(deletions), "resource"), c.group)
		if err := s.confirm(s.yes, action, c.group, "muster sync "+src.flags()+" -g "+shellQuote(c.group)); err != nil {
			return err
		}
	}
	resp, err := d.commit(ctx, c, src, expected, &musterv1.CommitRequest{DryRun: s.write.dryRun, Message: s.write.message})
	if err != nil {
		return err
	}
	if err := s.printChanges(c.group, resp, d.called, s.write.dryRun); err != nil {
		return err
	}
	return s.write.waitFor(ctx, c, resp)
}
