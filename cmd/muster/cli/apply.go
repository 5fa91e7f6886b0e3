package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/resource"
)

func applyCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	var w writeFlags
	var part scopeFlags
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "apply FILE|DIR|- ...",
		Short: "Create and update what files declare; never deletes",
		Long: `Create and update the resources that files declare, in API7's adc format, as one
transaction: either all of it becomes one new revision, or nothing changes. Resources that
the files do not mention are unchanged. A directory means every .yaml, .yml and .json file
in it.

With --skip-invalid it applies the valid resources and lists the rest with locations and
reasons. An invalid route, or one that depends on an invalid resource, is applied closed: it
responds with 503, so that no wider route takes its requests. Nothing is applied if a file
cannot be read, or if an invalid resource may restrict access to all routes.`,
		Example: `  muster apply shop.yaml
  muster apply config/ -g edge -m "release 12" --wait
  muster apply shop.yaml --rollout 5%:2m,100% --wait
  muster apply ban.yaml --owner platform -A --urgent
  cat shop.yaml | muster apply - --dry-run
  muster apply apisix.yaml --skip-invalid -o json | jq .skipped`,
		Args: cobra.ArbitraryArgs,
	}
	files.add(cmd)
	w.add(cmd)
	w.addRollout(cmd, true)
	part.add(a, cmd)
	cmd.Flags().BoolVar(&files.skipInvalid, "skip-invalid", false, "apply the valid resources, close the invalid routes, and list the problems")
	a.GroupFlag(cmd)
	groups.addRelease(a, cmd, "group")
	groups.addValues(cmd)
	a.OutputFlag(cmd)
	write := func(ctx context.Context, c *client, w *writeFlags, src *apply.Source) error {
		return c.applyFiles(ctx, src, &part, w, files.skipInvalid)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := part.parse(a); err != nil {
			return err
		}
		files.names = append(files.names, args...)
		if groups.several {
			return files.release(cmd.Context(), a, &groups, groupWrite{write: &w}, write)
		}
		src, err := files.readForGroup(cmd.Context(), a)
		if err != nil {
			return err
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		return write(cmd.Context(), c, &w, src)
	}
	return cmd
}

// applyFiles commits the objects of the files, which it does not modify, and prints the result.
func (c *client) applyFiles(ctx context.Context, files *apply.Source, part *scopeFlags, w *writeFlags, skipInvalid bool) error {
	opts := apply.Options{Request: w.request(), CheckBase: func(seen uint64) error { return w.checkBase(ctx, c, seen) }}
	commit := (*apply.Source).Apply
	if skipInvalid {
		commit = (*apply.Source).ApplyValid
	}
	// In many groups, the calls for a comparison would take as long as those that write a ban.
	const few = 16
	direct := w.pass == commitPass && w.unconfirmedUrgent && !w.now && !skipInvalid && len(files.Resources) <= few &&
		part.Owner != "" && len(part.Labels)+len(part.Kinds) == 0 && !part.TakeOver
	var done *apply.Result
	if err := w.retrying(ctx, c, func() (err error) {
		src := files.Clone()
		if direct {
			done, err = src.Put(ctx, c, opts)
		} else if err = part.Restrict(ctx, c, src, false); err == nil {
			done, err = commit(src, ctx, c, opts)
		}
		return err
	}); err != nil {
		return err
	}
	if skipInvalid {
		return c.printValid(ctx, done, c.noteClaims(ctx, files, w), w)
	}
	if err := c.printApplied(ctx, files, done.Response, done.Names, w); err != nil {
		return err
	}
	return w.waitFor(ctx, c, done.Response)
}

// printValid ends apply --skip-invalid. It prints what was done, what was closed and what was left out.
func (c *client) printValid(ctx context.Context, done *apply.Result, uncertified uncertifiedNames, w *writeFlags) error {
	cmdline.PrintProblems(c.App.Env.Stderr, done.Problems, done.Names)
	if done.Skipped > 0 {
		c.partial = fmt.Sprintf("%s skipped, %d closed", cmdline.Plural(done.Skipped, "resource"), len(done.Closed))
	}
	answer := responseJSON{done.Response, struct {
		Skipped []problemJSON `json:"skipped"`
		Closed  []string      `json:"closed"`
		uncertifiedNames
	}{problemsJSON(done.Problems), each(done.Closed, resource.Key.String), uncertified}}
	err := c.App.Print(answer, func(t *cmdline.Table) {
		changesTable(c.Group, done.Response, done.Names, w.dryRun)(t)
		if done.Skipped > 0 {
			t.Text("%s skipped", cmdline.Plural(done.Skipped, "resource"))
		}
		for _, key := range done.Closed {
			t.Text("%s is closed", done.Names.Of(key))
		}
		uncertified.addTo(t, c.Group)
	})
	if err != nil {
		return err
	}
	if err := w.waitFor(ctx, c, done.Response); err != nil || !done.NoneValid {
		return err
	}
	return cmdline.Usagef("no resource is valid")
}
