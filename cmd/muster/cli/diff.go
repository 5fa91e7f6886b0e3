package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

var revisionArg = regexp.MustCompile(`^r[0-9]+$`)

func diffCommand(a *cmdline.App) *cobra.Command {
	var files fileFlags
	var del, exitZero bool
	var part scopeFlags
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "diff FILE|DIR|- ... | diff rN [rM]",
		Short: "Show what apply would change, or what changed between revisions",
		Long: `With files, show what apply would change (with --delete: what sync would) and the command
that makes exactly this change. With one revision, show what changed since; with two,
what changed between them. r0 is the empty group.

Exit code 0 means no difference, 1 a difference, more than 1 an error. With --exit-zero a
difference gives 0 too, so that a CI job fails only on errors.`,
		Example: `  muster diff shop.yaml
  muster diff --delete config/ -g edge
  muster diff --delete team-a/ -g edge --selector team=a
  muster diff --delete shop/ --owner shop --groups env=prod --values regions.yaml
  muster diff r41 r42 -g edge`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: completeDiff(a),
	}
	files.add(cmd)
	cmd.Flags().BoolVar(&del, "delete", false, "include the deletions that sync would make")
	cmd.Flags().BoolVar(&exitZero, "exit-zero", false, "exit with 0 instead of 1 if there are differences")
	part.add(a, cmd)
	a.GroupFlag(cmd)
	groups.add(a, cmd, "group")
	groups.addValues(cmd)
	a.OutputFlag(cmd)
	compare := func(args []string) error {
		revisions := len(args) > 0 && revisionArg.MatchString(args[0])
		switch {
		case revisions && (len(files.names) > 0 || del):
			return cmdline.Usagef("give either files or revisions")
		case revisions && (len(part.selector)+len(part.kindNames) > 0 || part.TakeOver):
			return cmdline.Usagef("--selector, --kind and --take-over apply to files, not to revisions")
		case revisions && groups.several:
			return cmdline.Usagef("revisions belong to one group; select it with -g")
		case revisions && len(args) > 2:
			return cmdline.Usagef("unexpected argument %q", args[2])
		case revisions:
			return diffRevisions(a, cmd, args)
		}
		if err := part.parse(a); err != nil {
			return err
		}
		files.names = append(files.names, args...)
		if groups.several {
			return connected(a, func(_ *cobra.Command, _ []string, c *client) error {
				return diffGroups(cmd.Context(), c, &groups, &files, &part, del)
			})(cmd, args)
		}
		return diffFiles(a, cmd, &files, &part, del)
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := compare(args); !exitZero || !errors.Is(err, cmdline.ErrDifferent) {
			return err
		}
		return nil
	}
	return cmd
}

// completeDiff completes revisions after a revision or an r, else files.
func completeDiff(a *cmdline.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if typed == "r" || revisionArg.MatchString(typed) || len(args) == 1 && revisionArg.MatchString(args[0]) {
			return completeRevisions(a)(cmd, args, typed)
		}
		return nil, cobra.ShellCompDirectiveDefault
	}
}

func diffRevisions(a *cmdline.App, cmd *cobra.Command, args []string) error {
	from, err := parseRev(args[0])
	if err != nil {
		return err
	}
	var to uint64
	if len(args) > 1 {
		if to, err = parseRev(args[1]); err != nil {
			return err
		}
		if to == 0 {
			return cmdline.Usagef("the second revision must be at least r1; swap the two")
		}
	}
	c, err := connect(a)
	if err != nil {
		return err
	}
	defer c.Close()
	resp, err := c.DiffRevisions(cmd.Context(), &musterv1.DiffRevisionsRequest{Group: c.Group, From: from, To: to})
	if err != nil {
		return c.noRevision(err)
	}
	err = a.Print(resp, func(t *cmdline.Table) {
		printDiff(t, resp.GetChanges(), c.namer(cmd.Context(), c.Group, resp.GetTo(), resp.GetFrom()))
		t.Text("%s from %s to %s in group %s", summary(resp.GetChanges()), rev(resp.GetFrom()), rev(resp.GetTo()), c.Group)
	})
	return different(err, resp.GetChanges())
}

func diffFiles(a *cmdline.App, cmd *cobra.Command, files *fileFlags, part *scopeFlags, del bool) error {
	src, err := files.readForGroup(cmd.Context(), a)
	if err != nil {
		return err
	}
	c, err := connect(a)
	if err != nil {
		return err
	}
	defer c.Close()
	resp, err := c.printDifference(cmd.Context(), src, part, del)
	if err = different(err, resp.GetChanges()); errors.Is(err, cmdline.ErrDifferent) {
		verb := "apply"
		if del {
			verb = "sync"
		}
		a.Say("To make exactly this change:\n  muster %s %s -g %s --expected-revision %d", verb, files.repeat(part), cmdline.ShellQuote(c.Group), resp.GetRevision())
	}
	return err
}

// printDifference prints what apply would change, or with del what sync would. It does not modify the files.
func (c *client) printDifference(ctx context.Context, files *apply.Source, part *scopeFlags, del bool) (resp *musterv1.CommitResponse, err error) {
	var d *apply.Difference
	if err := new(writeFlags).retrying(ctx, c, func() error {
		src := files.Clone()
		if err := part.Restrict(ctx, c, src, del); err != nil {
			return err
		}
		if d, err = src.Compare(ctx, c, del); err == nil {
			resp, err = d.Commit(ctx, c, &musterv1.CommitRequest{DryRun: true, CompareOnly: true})
		}
		return err
	}); err != nil {
		return nil, err
	}
	return resp, c.App.Print(resp, func(t *cmdline.Table) {
		printDiff(t, resp.GetChanges(), d.Names.Or(c.namer(ctx, c.Group)))
		t.Text("%s in group %s at %s", summary(resp.GetChanges()), c.Group, rev(d.Revision))
	})
}

// different returns [cmdline.ErrDifferent] if anything would change.
func different(err error, changes []*musterv1.ResourceChange) error {
	if err != nil {
		return err
	}
	for _, ch := range changes {
		if ch.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			return cmdline.ErrDifferent
		}
	}
	return nil
}

// printDiff prints each changed object with its changed fields. The server masks secrets. others has the
// names of the unchanged objects that they refer to.
func printDiff(t *cmdline.Table, changes []*musterv1.ResourceChange, others display.Namer) {
	called := display.Changes(changes).Or(others)
	for _, ch := range changes {
		sign, colour := "~", cmdline.Yellow
		switch ch.GetResult() {
		case musterv1.ChangeResult_CHANGE_RESULT_CREATED:
			sign, colour = "+", cmdline.Green
		case musterv1.ChangeResult_CHANGE_RESULT_DELETED:
			sign, colour = "-", cmdline.Red
		case musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED:
			continue
		}
		t.Text("%s", t.Paint(colour, sign+" "+called.Of(resource.KeyFromProto(ch.GetKey()))))
		for _, f := range called.Fields(ch.GetBefore(), ch.GetAfter()) {
			switch {
			case f.Before == f.After: // a secret: both are masked
				t.Text("%s", t.Paint(cmdline.Yellow, fmt.Sprintf("    ~ %s: changed (secret)", f.Path)))
			case printCodeDiff(t, ch, f.Path):
			case f.Before == "":
				t.Text("%s", t.Paint(cmdline.Green, fmt.Sprintf("    + %s: %s", f.Path, oneLine(f.After))))
			case f.After == "":
				t.Text("%s", t.Paint(cmdline.Red, fmt.Sprintf("    - %s: %s", f.Path, oneLine(f.Before))))
			default:
				t.Text("%s", t.Paint(cmdline.Yellow, fmt.Sprintf("    ~ %s: %s → %s", f.Path, oneLine(f.Before), oneLine(f.After))))
			}
		}
	}
}

// oneLine shortens a value in a diff, such as a certificate.
func oneLine(s string) string {
	const most = 160
	s = strings.ReplaceAll(s, "\n", `\n`)
	if r := []rune(s); len(r) > most {
		return string(r[:most]) + fmt.Sprintf("... (%d characters)", len(r))
	}
	return s
}
