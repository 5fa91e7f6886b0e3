package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// promotion is one use of the promote command.
type promotion struct {
	*cmdline.App
	from, to string
	only     []string
	files    fileFlags
	yes      bool
	delete   bool
	write    *writeFlags
	// given are the objects of the files.
	given []*musterv1.Resource
	// partial is set if a group could be listed only without the kinds that a promotion does not need.
	partial bool
	// sourceObjects are promoted, and source is their revision. They are nil until they are read.
	sourceObjects promote.Objects
	source        uint64
}

func promoteCommand(a *cmdline.App) *cobra.Command {
	p := &promotion{App: a, write: &writeFlags{}}
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "promote --from GROUP --to GROUP",
		Short: "Copy services, routes, plugin configs and global rules to another group",
		Long: `Copy services, routes, plugin configs, global rules and custom plugins from one group to another,
as one transaction whose message records the source revision. The command shows the changes and
asks for confirmation. It lists what will still differ between the groups, and deletes nothing
without --delete.

The target keeps its own hosts, upstream nodes, secrets and the addresses that plugins call. An
object for which it has none is refused until a file gives them: write the object there, and
only those fields are taken from it. The file may also add shared upstreams. Consumers,
credentials and certificates are never copied.`,
		Example: `  muster promote --from staging --to production
  muster promote --from staging --to production --only service/shop --rollout 5%:2m,100%
  muster promote --from staging --to production --delete --dry-run
  muster promote --from staging --to production -f production-nodes.yaml --yes
  muster promote --from staging --groups env=prod --waves 1,3`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	a.GroupVar(cmd, &p.from, "from", "", "the group to copy from")
	a.GroupVar(cmd, &p.to, "to", "", "the group to change")
	fl.StringSliceVar(&p.only, "only", nil, "copy only KIND/NAME, a service with its routes; may be repeated")
	fl.BoolVar(&p.delete, "delete", false, "also delete the objects of these kinds that only the target has, within --only")
	fl.BoolVarP(&p.yes, "yes", "y", false, "do not ask for confirmation")
	p.files.add(cmd)
	p.write.add(cmd)
	p.write.addRollout(cmd, false)
	a.OwnerFlag(cmd, "copy the objects of this owner (default: those without one)")
	groups.addRelease(a, cmd, "to")
	groups.addValues(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		p.write.wholeGroup = p.delete && len(p.only) == 0 && a.Owner == ""
		if groups.several && p.from != "" {
			return p.release(cmd.Context(), c, &groups)
		}
		if p.from == "" || p.to == "" || p.from == p.to {
			return cmdline.Usagef("--from and --to must name two groups")
		}
		if len(p.files.names) > 0 {
			p.files.promoted = sync.OnceValue(func() promote.Objects {
				source, _ := p.readSource(cmd.Context(), c) // run reports the error
				return source
			})
			src, err := p.files.reader(p.App).Read(p.files.names)
			if err != nil {
				return err
			}
			p.given = src.Resources
		}
		return p.write.retrying(cmd.Context(), c, func() error { return p.run(cmd.Context(), c) })
	})
	return cmd
}

// release promotes one revision of the source to several groups.
func (p *promotion) release(ctx context.Context, c *client, groups *groupFlags) error {
	groups.except = p.from
	source, err := p.readSource(ctx, c)
	if err != nil {
		return err
	}
	p.files.promoted = func() promote.Objects { return source }
	write := func(ctx context.Context, c *client, w *writeFlags, files *apply.Source) error {
		one := *p
		one.App, one.to, one.write, one.given = c.App, c.Group, w, files.Resources
		defer func() { c.Group = one.to }()
		return w.retrying(ctx, c, func() error { return one.run(ctx, c) })
	}
	command := groupWrite{write: p.write, verb: "change", yes: p.yes, confirms: isChange}
	if len(p.files.names) > 0 {
		return p.files.release(ctx, p.App, groups, command, write)
	}
	if groups.valuesFile != "" {
		return cmdline.Usagef("--values needs files with variables: -f FILE")
	}
	command.run = func(ctx context.Context, c *client, w *writeFlags) error { return write(ctx, c, w, &apply.Source{}) }
	return runRelease(ctx, c, groups, command)
}

func isChange(change *musterv1.ResourceChange) bool {
	return change.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
}

func changedKeys(changes []*musterv1.ResourceChange) (keys []resource.Key) {
	for _, change := range changes {
		if isChange(change) {
			keys = append(keys, resource.KeyFromProto(change.GetKey()))
		}
	}
	return keys
}

// objects lists the objects of --owner, or those without an owner, with masked secrets. It leaves the group selected in c.
// others are the owners of the promotable objects that it has left out.
func (p *promotion) objects(ctx context.Context, c *client, group string) (_ promote.Objects, revision uint64, others []string, _ error) {
	c.Group = group
	stored, revision, err := c.listAll(ctx, 0, false)
	if status.Code(err) == codes.FailedPrecondition && !p.delete { // a newer release wrote an object, perhaps of another kind
		p.Say("warning: the other kinds of group %s are not compared: %s", group, cmdline.Message(err))
		p.partial = true
		stored, revision, err = c.listAll(ctx, 0, false, append(promote.Kinds(), musterv1.Kind_KIND_UPSTREAM)...)
	}
	objects, others := promote.OfOwner(each(stored, (*musterv1.StoredResource).GetResource), p.Owner)
	return objects, revision, others, err
}

// readSource returns the objects of the source. The first call fixes them, and fails if a rollout may still revert them.
func (p *promotion) readSource(ctx context.Context, c *client) (promote.Objects, error) {
	if p.sourceObjects == nil {
		if err := p.listSource(ctx, c); err != nil {
			return nil, err
		}
	}
	source := make(promote.Objects, len(p.sourceObjects))
	for key, r := range p.sourceObjects {
		source[key] = proto.CloneOf(r)
	}
	return source, nil
}

func (p *promotion) listSource(ctx context.Context, c *client) error {
	source, revision, others, err := p.objects(ctx, c, p.from)
	if err != nil {
		return err
	}
	newest, err := c.getRollout(ctx, 0)
	if err != nil {
		return err
	}
	if err := promote.CheckSource(p.from, revision, newest.GetRollout()); err != nil {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: "muster rollout status --watch -g " + cmdline.ShellQuote(p.from)}
	}
	p.sourceObjects, p.source = source, revision
	if len(others) > 0 && others[0] == "" {
		others = others[1:]
		p.Say("Without the objects of group %s that have no owner; promote them without --owner.", p.from)
	}
	if len(others) > 0 {
		p.Say("Without the objects of the owners %q in group %s; promote them with --owner.", others, p.from)
	}
	return nil
}

// run reads, compares, confirms and commits. It may be called again, and then promotes the same revision.
func (p *promotion) run(ctx context.Context, c *client) error {
	source, err := p.readSource(ctx, c)
	if err != nil {
		return err
	}
	sourceRevision := p.source
	c.Group = p.to
	held, seen, err := c.Digests(ctx, 0) // first, so that an object that changes before the listing is a conflict
	if err != nil {
		return err
	}
	target, _, _, err := p.objects(ctx, c, p.to)
	if err != nil {
		return err
	}
	called := display.Resources(slices.Concat(p.given, slices.Collect(maps.Values(target)), slices.Collect(maps.Values(source))))
	named, err := p.named(ctx, c)
	if err != nil {
		return err
	}
	existing := plan.ByKey(held)
	planned, err := p.plan(promote.Request{
		Source: source, Target: target, Named: named, Delete: p.delete, GivenAs: "the file",
		Exists: func(key resource.Key) bool { return existing[key] != nil }, Environment: plugin.EnvironmentOf,
	}, called)
	if err != nil {
		return err
	}
	if p.Owner != "" && len(planned.Taken) > 0 { // the server refuses to replace the objects of owners
		return cmdline.Usagef("%s exists in group %s without an owner; apply it there with --owner %s --take-over first", display.TitleOf(planned.After[planned.Taken[0]]), p.to, p.Owner)
	}
	req := p.write.request()
	if err := p.write.checkBase(ctx, c, seen); err != nil {
		return err
	}
	req.Message, req.Changes = promote.Message(p.from, sourceRevision, p.write.message), planned.Changes()
	ties, err := tiesOf(planned.Puts, planned.After)
	if err != nil {
		return err
	}
	req.DryRun, req.CompareOnly, c.reviewed = true, p.write.pass != dryRunPass, slices.Concat(planned.Problems, ties)
	resp, err := c.Transact(ctx, req, nil, nil)
	if status.Code(err) == codes.InvalidArgument { // the target has no name for what it lacks
		return &cmdline.Failure{Err: errors.New(called.In(cmdline.Message(err))), Code: cmdline.ExitInvalid}
	} else if err != nil {
		return err
	}
	resp.Revision, req.ExpectedRevision, c.baseline.compared = seen, &seen, plan.VersionsOf(changedKeys(resp.GetChanges()), held)
	if p.write.asks(c) || (p.write.pass != onlyPass && p.write.dryRun) {
		if err := p.review(resp.GetChanges(), planned, ties, called); err != nil {
			return err
		}
	}
	if !p.write.dryRun && different(nil, resp.GetChanges()) != nil {
		action := fmt.Sprintf("promote %s %s to group %s (%s)", p.from, rev(sourceRevision), p.to, summary(resp.GetChanges()))
		if err := p.Confirm(p.yes || !p.write.asks(c), action, p.to, p.command()); err != nil {
			return err
		}
		req.DryRun = false
		if resp, err = c.Transact(ctx, req, c.baseline.compared, nil); err != nil {
			return err
		}
	}
	if err := p.report(resp, planned.Differences, called); err != nil {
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
	if p.delete {
		line += " --delete"
	}
	return line + p.OwnerArgs() + p.write.rolloutFlags()
}

// named resolves --only in the source, and with --delete also in the target. It leaves the target selected in c.
func (p *promotion) named(ctx context.Context, c *client) (keys []resource.Key, _ error) {
	defer func() { c.Group = p.to }()
	for _, text := range p.only {
		key, err := parseKey(text)
		if err != nil {
			return nil, cmdline.Usagef("--only: %s", err)
		}
		if !promote.Promotes(key.Kind) {
			return nil, cmdline.Usagef("--only %s: only services, routes, plugin configs, global rules and custom plugins are promoted", text)
		}
		c.Group = p.from
		found, err := c.find(ctx, key, p.source, false)
		if status.Code(err) == codes.OutOfRange { // other writers have pushed it out of the history
			found, err = c.find(ctx, key, 0, false)
		}
		if p.delete && status.Code(err) == codes.NotFound {
			c.Group = p.to
			found, err = c.find(ctx, key, 0, false)
		}
		if err != nil {
			return nil, c.noResource(err, key)
		}
		keys = append(keys, resource.KeyOf(found.GetResource()))
	}
	return keys, nil
}

// plan adds the files to a request. It returns a plan whose problems are all warnings.
func (p *promotion) plan(req promote.Request, called display.Namer) (planned promote.Plan, _ error) {
	if p.delete && len(req.Named) == 0 && len(promote.Select(req.Source, nil)) == 0 {
		return planned, cmdline.Usagef("group %s has nothing to promote, and --delete would delete everything of these kinds in group %s", p.from, p.to)
	}
	if i, ok := req.Give(p.given); !ok {
		return planned, cmdline.Usagef("the files have %s, which group %s does not promote", called.Of(resource.KeyOf(p.given[i])), p.from)
	}
	planned = req.Plan()
	if p.partial {
		planned.Differences = slices.DeleteFunc(planned.Differences, func(d promote.Difference) bool { return !promote.Promotes(d.Key.Kind) })
	}
	var refusals []string
	try := ""
	for _, problem := range planned.Problems {
		if problem.Warning {
			continue
		}
		refusals = append(refusals, problemLine(problem, called.Of))
		if problem.Code == resource.CodeRequired {
			try = "-f FILE, with these objects and the target's values"
		}
	}
	if len(refusals) > 0 {
		err := fmt.Errorf("cannot promote to group %s; nothing was changed\n  %s", p.to, strings.Join(refusals, "\n  "))
		return planned, &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: try}
	}
	return planned, nil
}
