package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/promote"
	"github.com/musterhq/muster/internal/apply"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// promotion is one use of the promote command.
type promotion struct {
	*cmdline.App
	from, to string
	only     []string
	files    fileFlags
	yes      bool
	write    writeFlags
	// warnings follow the diff.
	warnings []string
}

func promoteCommand(a *cmdline.App) *cobra.Command {
	p := &promotion{App: a}
	cmd := &cobra.Command{
		Use:   "promote --from GROUP --to GROUP",
		Short: "Copy services, routes, plugin configs and global rules to another group",
		Long: `Copy services, routes, plugin configs and global rules from one group to another, as one
transaction whose message records the source revision. The command shows the changes and asks
for confirmation. It deletes nothing.

The target keeps its own hosts, upstream nodes, secrets and the addresses that plugins call. An
object for which it has none is refused until a file gives them: write the object there, and
only those fields are taken from it. The file may also add shared upstreams. Consumers,
credentials and certificates are never copied.`,
		Example: `  muster promote --from staging --to production
  muster promote --from staging --to production --only service/shop --rollout 5%:2m,100%
  muster promote --from staging --to production -f production-nodes.yaml --yes`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&p.from, "from", "", "the group to copy from")
	fl.StringVar(&p.to, "to", "", "the group to change")
	fl.StringSliceVar(&p.only, "only", nil, "copy only KIND/NAME, a service with its routes; may be repeated")
	fl.BoolVarP(&p.yes, "yes", "y", false, "do not ask for confirmation")
	p.files.add(cmd)
	p.write.add(cmd)
	p.write.addRollout(cmd, false)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		if p.from == "" || p.to == "" || p.from == p.to {
			return cmdline.Usagef("--from and --to must name two groups")
		}
		return p.run(cmd.Context(), c)
	})
	return cmd
}

// objects lists what a promotion reads of a group, with masked secrets.
func (c *client) objects(ctx context.Context, group string) (promote.Objects, uint64, error) {
	c.Group = group
	stored, revision, err := c.List(ctx, 0, false, append(promote.Kinds(), musterv1.Kind_KIND_UPSTREAM)...)
	objects := promote.Objects{}
	for key, sr := range plan.ByKey(stored) {
		objects[key] = sr.GetResource()
	}
	return objects, revision, err
}

func (p *promotion) run(ctx context.Context, c *client) error {
	source, sourceRevision, err := c.objects(ctx, p.from)
	if err != nil {
		return err
	}
	newest, err := c.getRollout(ctx, 0)
	if err != nil && status.Code(err) != codes.Unimplemented {
		return err
	}
	// One that has ended since the listing may have been reverted.
	if r := newest.GetRollout(); r != nil && (r.GetEndedRevision() == 0 || r.GetEndedRevision() > sourceRevision) {
		return &cmdline.Failure{Err: fmt.Errorf("group %s is in rollout %d, which may still be reverted", p.from, r.GetId()), Code: cmdline.ExitConflict, Try: "muster rollout status --watch -g " + cmdline.ShellQuote(p.from)}
	}
	named, err := p.named(ctx, c, sourceRevision, source)
	if err != nil {
		return err
	}
	target, seen, err := c.objects(ctx, p.to)
	if err != nil {
		return err
	}
	changes, err := p.changes(promote.Select(source, named), source, target)
	if err != nil {
		return err
	}
	expected, err := p.write.base(seen)
	if err != nil {
		return err
	}
	p.write.message = strings.TrimSuffix(fmt.Sprintf("promoted from %s %s: %s", p.from, rev(sourceRevision), p.write.message), ": ")
	req := p.write.request()
	req.Changes, req.ExpectedRevision, req.DryRun = changes, expected, true
	preview, err := c.Transact(ctx, req, nil)
	if err != nil {
		return err
	}
	t := &cmdline.Table{Colour: p.Env.Colour()}
	printDiff(t, preview.GetChanges())
	if err := t.Flush(p.Env.Stderr); err != nil {
		return err
	}
	for _, warning := range p.warnings {
		p.Say("warning: %s", warning)
	}
	called := apply.Names{}.LearnChanges(preview.GetChanges())
	resp := preview
	if !p.write.dryRun && different(nil, preview.GetChanges()) != nil {
		action := fmt.Sprintf("promote %s %s to group %s (%s)", p.from, rev(sourceRevision), p.to, summary(preview.GetChanges()))
		if err := p.Confirm(p.yes, action, p.to, p.command()); err != nil {
			return err
		}
		req.DryRun = false
		if resp, err = c.Transact(ctx, req, nil); err != nil {
			return err
		}
	}
	if err := printChanges(p.App, p.to, resp, called, p.write.dryRun); err != nil {
		return err
	}
	return p.write.waitFor(ctx, c, resp)
}

// command returns a command line that makes the same change.
func (p *promotion) command() string {
	line := "muster promote --from " + cmdline.ShellQuote(p.from) + " --to " + cmdline.ShellQuote(p.to)
	for _, only := range p.only {
		line += " --only " + cmdline.ShellQuote(only)
	}
	for _, file := range p.files.names {
		line += " -f " + cmdline.ShellQuote(file)
	}
	return line + p.write.rolloutFlags()
}

// named resolves --only in the source group.
func (p *promotion) named(ctx context.Context, c *client, revision uint64, source promote.Objects) (keys []resource.Key, _ error) {
	for _, text := range p.only {
		key, err := resource.ParseKey(text)
		if err != nil {
			return nil, cmdline.Usagef("--only: %s", err)
		}
		found, err := c.find(ctx, key, revision, false)
		if err != nil {
			return nil, c.noResource(err, key)
		}
		if key = resource.KeyOf(found.GetResource()); len(promote.Select(source, []resource.Key{key})) == 0 {
			return nil, cmdline.Usagef("--only %s: only services, routes, plugin configs and global rules are promoted", text)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// changes returns the transaction for the target.
func (p *promotion) changes(keys []resource.Key, source, target promote.Objects) ([]*musterv1.Change, error) {
	given := promote.Objects{}
	var puts []*musterv1.Resource
	if len(p.files.names) > 0 {
		src, err := p.files.reader(p.Env).Read(p.files.names)
		if err != nil {
			return nil, err
		}
		for _, r := range src.Resources {
			resource.Normalize(r)
			switch key := resource.KeyOf(r); {
			case key.Kind == musterv1.Kind_KIND_UPSTREAM:
				puts, given[key] = append(puts, r), r
			case source[key] == nil && target[key] == nil: // a dump of the target is a valid file
				return nil, cmdline.Usagef("the files have %s, which group %s does not promote", apply.NamesOf(src.Resources).Of(key), p.from)
			default:
				given[key] = r
			}
		}
	}
	promoted, problems := promote.Promote(keys, source, target, given)
	called := apply.NamesOf(append(slices.Collect(maps.Values(target)), promoted...))
	var refusals []string
	try := ""
	for _, problem := range problems {
		line := called.Of(problem.Object) + ": " + strings.TrimSpace(problem.Path+" "+problem.Message)
		if problem.Warning {
			p.warnings = append(p.warnings, line)
			continue
		}
		if refusals = append(refusals, line); problem.Code == resource.CodeRequired {
			try = "-f FILE, with these objects and the target's values"
		}
	}
	if len(refusals) > 0 {
		err := fmt.Errorf("cannot promote to group %s; nothing was changed\n  %s", p.to, strings.Join(refusals, "\n  "))
		return nil, &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: try}
	}
	var changes []*musterv1.Change
	for _, r := range append(puts, promoted...) {
		changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	return changes, nil
}
