package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
)

// The limits that promotion.proto states.
const (
	maxGiven           = 1000
	maxDifferences     = 100
	maxDifferingFields = 20
	maxComparedGroups  = 10
)

type promotionService struct {
	musterv1.UnimplementedPromotionServiceServer
	s *Service
}

// PlanPromotion implements PromotionService.
func (p promotionService) PlanPromotion(ctx context.Context, req *musterv1.PlanPromotionRequest) (*musterv1.PlanPromotionResponse, error) {
	source, target, err := p.groupsOf(ctx, req)
	if err != nil {
		return nil, toStatus(err)
	}
	// Like a dry run, it costs time in proportion to the groups.
	turn, _, err := p.s.dryRuns.begin(ctx, target.ID())
	if err != nil {
		return nil, toStatus(err)
	}
	defer turn.end()
	names := display.Resources(req.GetGiven()).Or(source.DisplayName).Or(target.DisplayName).Cached()
	resp, err := p.plan(ctx, req, source, target, names)
	return resp, namedStatus(names, err)
}

// groupsOf checks the shape of a request, and returns its groups from one state.
func (p promotionService) groupsOf(ctx context.Context, req *musterv1.PlanPromotionRequest) (source, target *state.Group, _ error) {
	switch {
	case req.GetGroup() == "":
		return nil, nil, requiredField("group")
	case req.GetSource() == "":
		return nil, nil, requiredField("source")
	case !promote.Promotes(req.GetKey().GetKind()):
		return nil, nil, &state.InvalidError{Field: "key", Reason: "must be a service, route, plugin config, global rule or custom plugin"}
	case len(req.GetGiven()) > maxGiven:
		return nil, nil, &state.InvalidError{Field: "given", Reason: fmt.Sprintf("has more than %d objects", maxGiven)}
	}
	st, err := p.s.read(ctx, false)
	if err != nil {
		return nil, nil, err
	}
	if target, err = visibleGroup(ctx, st, req.GetGroup()); err != nil {
		return nil, nil, err
	}
	if source, err = visibleGroup(ctx, st, req.GetSource()); err != nil {
		return nil, nil, err
	}
	if source.ID() == target.ID() {
		return nil, nil, &state.InvalidError{Field: "source", Reason: "must be another group"}
	}
	if err := promote.CheckSource(source.ID(), source.Revision(), source.Rollout()); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", raftstore.ErrRefused, err)
	}
	return source, target, nil
}

// visibleGroup returns a group by id or name. One that the caller may not see gets the error of a missing one.
func visibleGroup(ctx context.Context, st *state.State, idOrName string) (*state.Group, error) {
	caller, _ := auth.FromContext(ctx)
	if g, found := st.Group(idOrName); found && caller.Sees(g.Meta()) {
		return g, nil
	}
	return nil, &state.NotFoundError{Group: idOrName}
}

// partOf returns the objects of an owner. They are shared, and have their secrets.
func partOf(g *state.Group, owner string) promote.Objects {
	all := make([]*musterv1.Resource, 0, g.View().Len())
	for e := range g.View().Entries() {
		all = append(all, e.Resource)
	}
	objects, _ := promote.OfOwner(all, owner)
	return objects
}

// masked replaces objects with copies that have no secrets.
func masked(objects promote.Objects) promote.Objects {
	for key, r := range objects {
		objects[key] = resource.Redact(r)
	}
	return objects
}

// promotionOf returns the input of a promotion. It has no stored secret, so nothing that is derived from it has one.
func promotionOf(req *musterv1.PlanPromotionRequest, source, target *state.Group) (promote.Request, error) {
	key := resource.KeyFromProto(req.GetKey())
	if e, found := source.View().Get(key); !found {
		return promote.Request{}, &state.NotFoundError{Group: source.ID(), Key: key}
	} else if e.Owner() != req.GetOwner() {
		return promote.Request{}, &state.InvalidError{Field: "owner", Reason: fmt.Sprintf("must be %q, the owner of %s", e.Owner(), key)}
	}
	r := promote.Request{
		Source: masked(partOf(source, req.GetOwner())), Target: masked(partOf(target, req.GetOwner())), Named: []resource.Key{key},
		GivenAs: "the input", Environment: plugin.EnvironmentOf,
		Exists: func(key resource.Key) bool { _, found := target.View().Get(key); return found },
	}
	if i, ok := r.Give(req.GetGiven()); !ok {
		return r, &state.InvalidError{Field: fmt.Sprintf("given[%d]", i), Reason: "is neither an upstream nor an object that these groups promote"}
	}
	for _, given := range r.Given {
		if req.GetOwner() != "" && owner.Of(given) == "" { // as the objects of a file get it
			owner.SetLabel(given, owner.Label, req.GetOwner())
		}
	}
	return r, nil
}

func (p promotionService) plan(ctx context.Context, req *musterv1.PlanPromotionRequest, source, target *state.Group, names display.Namer) (*musterv1.PlanPromotionResponse, error) {
	r, err := promotionOf(req, source, target)
	if err != nil {
		return nil, err
	}
	planned := r.Plan()
	resp := &musterv1.PlanPromotionResponse{SourceRevision: source.Revision(), TargetRevision: target.Revision(), DifferenceCount: uint32(len(planned.Differences))}
	for _, d := range firstOf(planned.Differences, maxDifferences) {
		resp.Differences = append(resp.Differences, &musterv1.PromotionDifference{
			Key: names.Key(d.Key), State: d.State, Fields: firstOf(d.Fields, maxDifferingFields), Selected: d.Selected,
		})
	}

	problems, warnings := planned.Problems.Warnings()
	warnings = append(warnings, routesLeftOut(source, req)...)
	upstreams, lacking := r.LackedUpstreams(planned)
	problems = append(problems, lacking...)
	if len(planned.Taken) > 0 { // no value would help
		problems = takenProblems(target, planned.Taken)
	}
	for _, problem := range firstOf(problems, maxViolations) {
		missing := problem.Code == resource.CodeRequired
		resp.Problems = append(resp.Problems, &musterv1.PromotionProblem{Key: names.Key(problem.Object), Path: problem.Path, Message: problem.Message, Missing: missing})
		if object := cmp.Or(upstreams[problem.Object], r.Source[problem.Object]); missing && !slices.Contains(resp.GetIncomplete(), object) {
			resp.Incomplete = append(resp.Incomplete, object)
		}
	}
	if len(problems) == 0 {
		resp.Commit = commitTo(target, planned.Changes())
		resp.Commit.Owner, resp.Commit.Message = req.GetOwner(), promote.Message(source.ID(), source.Revision(), "")
		warnings = append(warnings, p.ties(ctx, target, resp.GetCommit().GetChanges())...)
	}
	for _, w := range asWarnings(warnings, nil) {
		resp.Warnings = append(resp.Warnings, namedWarning(names, w))
	}
	return resp, ctx.Err()
}

func firstOf[T any](all []T, most int) []T { return all[:min(len(all), most)] }

// routesLeftOut warns of the routes that a promoted service leaves behind.
func routesLeftOut(source *state.Group, req *musterv1.PlanPromotionRequest) (warnings resource.Problems) {
	if req.GetKey().GetKind() != musterv1.Kind_KIND_SERVICE {
		return nil
	}
	for e := range source.View().RoutesOf(req.GetKey().GetId()) {
		if e.Owner() != req.GetOwner() {
			warnings = append(warnings, resource.Problem{Object: e.Key, Message: "is not copied, because its owner differs from that of its service"})
		}
	}
	return warnings
}

func takenProblems(target *state.Group, taken []resource.Key) (problems resource.Problems) {
	for _, key := range taken {
		message := "exists in the target without an owner; apply it there with --owner and --take-over first"
		if e, _ := target.View().Get(key); e.Owner() != "" {
			message = "belongs to the owner " + e.Owner() + " in the target"
		}
		problems = append(problems, resource.Problem{Object: key, Code: resource.CodeConflict, Message: message})
	}
	return problems
}

// commitTo returns a request that holds only while the changed objects are as the group has them now.
func commitTo(g *state.Group, changes []*musterv1.Change) *musterv1.CommitRequest {
	req := &musterv1.CommitRequest{Group: g.ID(), Changes: changes, WholePriorities: true}
	for _, c := range changes {
		condition := &musterv1.Precondition{Key: plan.Key(c).Proto()}
		if e, found := g.View().Get(plan.Key(c)); found {
			condition.Revision = e.Revision
		}
		req.Preconditions = append(req.Preconditions, condition)
	}
	return req
}

// ties warns of the ties that the put objects will have. A dry run leaves out those of unchanged objects. Changes that
// cannot be applied or compiled have none, and the dry run says why.
func (p promotionService) ties(ctx context.Context, target *state.Group, changes []*musterv1.Change) resource.Problems {
	before := target.Candidate()
	after, err := state.Preview(before, &musterv1.CommitCommand{Changes: changes}, "", nil)
	if err != nil {
		return nil
	}
	var written []state.Change
	for _, c := range changes {
		if e, found := after.Group.View().Get(plan.Key(c)); found {
			written = append(written, state.Change{Key: e.Key, After: e})
		}
	}
	limit := compile.Limit{Bytes: p.s.quotaOf(target.ID()).GetCompiledBytes()}
	compiled, _, err := p.s.cfg.Compiler.Trial(ctx, limit, nil, before, after.Group, written)
	if err != nil || compiled == nil {
		return nil
	}
	return overlap.Ties(compiled.Warnings())
}

// ListPromotionTargets implements PromotionService.
func (p promotionService) ListPromotionTargets(ctx context.Context, req *musterv1.ListPromotionTargetsRequest) (*musterv1.ListPromotionTargetsResponse, error) {
	source, err := p.s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	key := resource.KeyFromProto(req.GetKey())
	e, found := source.View().Get(key)
	if !found {
		return nil, toStatus(&state.NotFoundError{Group: source.ID(), Key: key})
	}
	resp := &musterv1.ListPromotionTargetsResponse{Owner: e.Owner(), Key: display.Key(e.Resource)}
	if !promote.Promotes(key.Kind) {
		return resp, nil
	}
	// This reads the whole group, which most callers do not need: they may write every kind in a group, or none.
	kinds := sync.OnceValue(func() map[musterv1.Kind]bool {
		kinds := map[musterv1.Kind]bool{}
		for _, selected := range promote.Select(partOf(source, e.Owner()), []resource.Key{key}) {
			kinds[selected.Kind] = true
		}
		return kinds
	})
	caller, _ := auth.FromContext(ctx)
	writer, tx := caller.ForOwner(e.Owner()), &transaction{owner: e.Owner(), editsAll: editsAllGroups(ctx)}
	for g := range visible(ctx, p.s.cfg.Store.State()) {
		meta := g.Meta()
		if g.ID() == source.ID() || !owner.Selects(e.Owner(), meta) || (!tx.enforces() && checkManager(meta, "") != nil) {
			continue
		}
		refused := func(kind musterv1.Kind) bool {
			return !writer.Allows(auth.Action{Verb: auth.Write, Kind: resource.KindName(kind)}, meta)
		}
		lacked := func(kind musterv1.Kind) bool { return refused(kind) && kinds()[kind] }
		if !refused(key.Kind) && !slices.ContainsFunc(promote.Kinds(), lacked) {
			resp.Groups = append(resp.Groups, g.ID())
		}
	}
	return resp, nil
}
