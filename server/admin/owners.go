package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
)

// This file has the rule that an owned object changes only in a request that names its owner. The interceptor has checked that
// the caller may use the named owner.

// editsAllGroups reports whether the caller is an editor of all groups.
func editsAllGroups(ctx context.Context) bool {
	caller, _ := auth.FromContext(ctx)
	return caller.EditsAllGroups()
}

// policySlack is how far a transaction that enforces may exceed the limit on the compiled size, which a tenant may have reached.
const policySlack = 1 << 20

// enforces reports whether an editor of all groups writes as an owner. A group's quota of objects, bytes and changes, and its
// controller, cannot block such a transaction.
func (tx *transaction) enforces() bool { return tx.owner != "" && tx.editsAll }

// mayTransfer reports whether the transaction may give an object, which may be nil, to another owner. It names the present owner,
// and its caller could name the next one too. In two steps, the object would be unprotected between them.
func (tx *transaction) mayTransfer(e *state.Entry) bool {
	return tx.enforces() && e.Owner() == tx.owner
}

// otherOwner returns the first owner of some versions of an object that is not the named one; empty if there is none.
func otherOwner(named string, versions ...*state.Entry) string {
	for _, e := range versions {
		if name := e.Owner(); name != "" && name != named {
			return name
		}
	}
	return ""
}

// onEitherSide returns the versions of an object that data planes get. They are nil where a side lacks it.
func onEitherSide(g *state.Group, key resource.Key) []*state.Entry {
	candidate, _ := g.View().Get(key)
	stable, _ := g.Stable().View().Get(key)
	return []*state.Entry{candidate, stable}
}

func ownedProblem(key resource.Key, name string) resource.Problem {
	remedy := "its owner changes it with --owner " + name
	if owner.CheckName(name) != nil {
		remedy = "that is no valid owner's name, so only an editor of all groups can pass it as --owner, to `muster delete` or `muster edit`"
	}
	return resource.Problem{
		Object: key, Code: resource.CodeConflict, Message: fmt.Sprintf("belongs to owner %q, which the request does not name", name),
		Hint: "leave it out or use another id; " + remedy,
	}
}

// checkNamedOwner refuses the changes of a request that concern another owner's objects, even those that would change nothing:
// the difference between the two responses would let the caller test guesses of a secret. It also refuses to take over an object
// that the caller has not read, as it has if the request has an expected revision or preconditions.
func (tx *transaction) checkNamedOwner(g *state.Group, req *musterv1.CommitRequest) error {
	var problems resource.Problems
	named, changes, hasRead := req.GetOwner(), req.GetChanges(), req.ExpectedRevision != nil || len(req.GetPreconditions()) > 0
	hasOwned := g.View().HasOwned() || g.Stable().View().HasOwned()
	for _, c := range changes {
		name := owner.Of(c.GetPut())
		if hasOwned {
			if sides := onEitherSide(g, plan.Key(c)); name == "" || name == named || slices.ContainsFunc(sides, tx.mayTransfer) {
				name = otherOwner(named, sides...)
			}
		}
		if name != "" && name != named {
			problems = append(problems, ownedProblem(plan.Key(c), name))
		}
		if named == "" || hasRead || owner.Of(c.GetPut()) != named {
			continue
		}
		if stored, exists := g.View().Get(plan.Key(c)); exists && stored.Owner() == "" {
			problems = append(problems, resource.Problem{
				Object: stored.Key, Code: resource.CodeConflict, Message: "exists without an owner", Hint: "use a different id or name, or --take-over",
			})
		}
	}
	if len(problems) > 0 {
		return &invalidError{violationsOf(problems, changes)}
	}
	return nil
}

// checkOwners refuses an outcome that changes another owner's object, by whatever means. Only the servers' refresh of secrets, and what
// an abort restores, are exempt.
func (s *Service) checkOwners(e *evaluation) error {
	before, after := e.before, e.outcome.Group
	if err := e.refuse(s.checkRuleIDs(e.outcome.Changes)); err != nil {
		return err
	}
	sides := []state.View{before.View(), after.View(), before.Stable().View(), after.Stable().View()}
	if onlyLearns(e.commit) || !slices.ContainsFunc(sides, state.View.HasOwned) {
		return nil
	}
	changes := servedChanges(before, e.outcome)
	if before.Rollout() != nil && after.Rollout() != nil {
		changes = slices.Concat(changes, after.StableChanges(before))
	}
	exempt := map[resource.Key]bool{}
	if before.Rollout() != nil {
		for _, r := range e.commit.GetRollbackOverrides() { // with the cohort's credentials and certificates
			exempt[resource.KeyOf(r)] = stagedKeys(before)[resource.KeyOf(r)]
		}
		for _, key := range e.staysDeleted {
			exempt[key] = true
		}
	}
	var problems resource.Problems
	for _, c := range changes {
		name := otherOwner(e.tx.owner, c.Before, c.After)
		if name != "" && !exempt[c.Key] && !e.tx.mayTransfer(c.Before) && c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			exempt[c.Key], problems = true, append(problems, ownedProblem(c.Key, name))
		}
	}
	return e.refuse(problems)
}

// checkRuleIDs refuses a new global rule with the derived id of another owner's, which could block that owner's policy. Rules without
// an owner had such ids before there were owners, so for them the name must be in use.
func (s *Service) checkRuleIDs(changes []state.Change) (problems resource.Problems) {
	for _, c := range changes {
		if c.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE || c.After == nil || (c.Before != nil && c.Before.Owner() == c.After.Owner()) {
			continue
		}
		name, plugin, _ := strings.Cut(c.Key.ID, ".")
		ownName := name == c.After.Owner() || name == c.Before.Owner()
		if ownName || !catalog.PluginNamed(plugin).Present() {
			continue
		}
		unusedName := c.After.Owner() == "" && !s.cfg.Store.State().HasOwner(name)
		if unusedName {
			continue
		}
		problems = append(problems, resource.Problem{
			Object: c.Key, Path: "id", Code: resource.CodeConflict, Message: fmt.Sprintf("is reserved for the %s of owner %q", plugin, name), Hint: "use another id",
		})
	}
	return problems
}

// checkApprover refuses to approve the changes of owned objects for a caller who could not make them. It puts the rollout's id into
// the request, so that the leader refuses it for a later one.
func (s *Service) checkApprover(ctx context.Context, req *musterv1.ChangeRolloutRequest) error {
	caller, known := auth.FromContext(ctx)
	if req.GetAction() != musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE || !known || caller.EditsAllGroups() {
		return nil
	}
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return err
	}
	if g.Rollout() == nil || req.GetId() > g.Revision() {
		req.Id = max(g.Revision(), 1) // no later rollout gets this id
	}
	req.Id = cmp.Or(req.GetId(), g.Rollout().GetId())
	for _, c := range g.Staged() {
		if name := otherOwner("", c.Before, c.After); name != "" && !caller.ForOwner(name).Allows(auth.Action{Verb: auth.Write, Kind: auth.KindAny}, g.Meta()) {
			return status.Errorf(codes.PermissionDenied, "approving rollout %d requires a grant that lists owner %q, because it stages %s", g.Rollout().GetId(), name, c.Key)
		}
	}
	return nil
}

// keepOwned completes the draft of a rollback with the objects that it must leave to their owners. It returns how many
// of them differ, by owner.
func keepOwned(d *draft, g *state.Group, named string) map[string]uint32 {
	back, _ := g.Changes(g.Revision(), d.commit.GetRollbackTo()) // the evaluation reports a missing revision
	kept, differing := map[resource.Key]bool{}, map[string]uint32{}
	for _, c := range slices.Concat(back, g.Staged()) {
		name := otherOwner(named, append(onEitherSide(g, c.Key), c.After)...)
		if name == "" || kept[c.Key] {
			continue
		}
		kept[c.Key], d.commit.RollbackKeeps = true, append(d.commit.RollbackKeeps, c.Key.Proto())
		if c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			continue
		}
		differing[name]++
		if len(d.warnings) < maxViolations {
			d.warnings = append(d.warnings, &musterv1.Warning{Field: c.Key.String(), Message: fmt.Sprintf("is not rolled back, because it belongs to owner %q", name)})
		}
	}
	return differing
}

// keptOwners describes the result of keepOwned for a rollback to a revision.
func keptOwners(g *state.Group, to uint64, objects map[string]uint32) (all []*musterv1.KeptOwner) {
	const maxOwners, maxRevisions = 10, 5
	for _, name := range slices.Sorted(maps.Keys(objects))[:min(len(objects), maxOwners)] {
		kept := &musterv1.KeptOwner{Owner: name, Objects: objects[name]}
		concerns := func(e state.Edit) bool { return e.From == name || e.To == name }
		for info := range g.Revisions() {
			if info.GetRevision() <= to || len(kept.GetRevisions()) == maxRevisions {
				break
			}
			if slices.ContainsFunc(g.Edits(info.GetRevision()), concerns) {
				kept.Revisions = append(kept.Revisions, info.GetRevision())
			}
		}
		all = append(all, kept)
	}
	return all
}

// checkDeleter refuses to delete a group with objects that the caller could not delete.
func checkDeleter(ctx context.Context, g *state.Group) error {
	caller, _ := auth.FromContext(ctx)
	for _, side := range []state.View{g.View(), g.Stable().View()} {
		for e := range side.Owned() {
			if !caller.ForOwner(e.Owner()).Allows(auth.Action{Verb: auth.Delete, Kind: auth.KindGroup}, g.Meta()) {
				return status.Errorf(codes.PermissionDenied, "deleting group %q requires role editor for all groups, because %s belongs to owner %q", g.ID(), e.Key, e.Owner())
			}
		}
	}
	return nil
}

// secretReader decides whose secrets the caller of a request may read. It remembers the decisions.
type secretReader struct {
	caller  auth.Identity
	group   *state.Group
	decided map[ownedKind]bool
}

type ownedKind struct {
	owner string
	kind  musterv1.Kind
}

func newSecretReader(ctx context.Context, g *state.Group) *secretReader {
	caller, _ := auth.FromContext(ctx)
	return &secretReader{caller: caller, group: g, decided: map[ownedKind]bool{}}
}

// ownersOf returns the owner of a version of an object, and that of the current version: an earlier one may have the same secrets.
func (r *secretReader) ownersOf(e *state.Entry) [2]string {
	if !r.group.View().HasOwned() {
		return [2]string{e.Owner()}
	}
	current, _ := r.group.View().Get(e.Key)
	return [2]string{e.Owner(), current.Owner()}
}

// mayRead reports whether the caller's grants cover the secrets of an object.
func (r *secretReader) mayRead(e *state.Entry) bool {
	for _, name := range r.ownersOf(e) {
		of := ownedKind{name, e.Key.Kind}
		if _, known := r.decided[of]; !known {
			r.decided[of] = r.caller.ForOwner(name).Allows(auth.Action{Verb: auth.Reveal, Kind: resource.KindName(of.kind)}, r.group.Meta())
		}
		if !r.decided[of] {
			return false
		}
	}
	return true
}

// reveals reports whether a request that was authorised to reveal secrets gets those of an object. Another owner's stay masked.
func (r *secretReader) reveals(e *state.Entry) bool {
	return r.ownersOf(e) == [2]string{} || r.mayRead(e)
}
