package admin

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/upgrade"
)

// This file has the rules of template groups, whose objects new groups start with.

// copyTemplates adds a validated transaction for each template to the command that creates a group, and returns their warnings. Each
// is made in the name of the template's owner, on the result of the one before.
func (s *Service) copyTemplates(ctx context.Context, st *state.State, cmd *musterv1.Command, templates state.Templates) (warnings []*musterv1.Warning, _ error) {
	if len(templates) == 0 {
		return nil, nil
	}
	g, err := st.PreviewGroup(cmd.GetCreateGroup())
	if err != nil {
		return nil, underGroup(err)
	}
	compiled, _, _ := compile.Full(g.View())
	for _, t := range templates {
		if changes := upgrade.Check(t, nil); changes.Block() {
			return nil, namedStatus(t.DisplayName, fmt.Errorf("%w: template %q cannot be copied: %s", raftstore.ErrRefused, t.ID(), changes.Why()))
		}
		e, err := s.evaluateCopy(ctx, t, g, compiled)
		if invalid, ok := errors.AsType[*invalidError](err); ok {
			for i, v := range invalid.violations {
				invalid.violations[i].message = fmt.Sprintf("in the copy of template %q: %s", t.ID(), v.message)
			}
		}
		if err != nil {
			return nil, namedStatus(t.DisplayName, err)
		}
		cmd.TemplateCopies = append(cmd.TemplateCopies, &musterv1.TemplateCopy{Template: t.ID(), Revision: t.Revision(), Commit: e.commit})
		if len(e.commit.GetChanges()) == 0 {
			warnings = append(warnings, &musterv1.Warning{Message: fmt.Sprintf("template %q is still empty, so the group starts without objects of owner %q", t.ID(), e.tx.owner)})
		}
		for _, w := range e.warnings {
			warnings = append(warnings, namedWarning(t.DisplayName, w))
		}
		g, compiled = e.outcome.Group, e.compiled
	}
	return warnings, nil
}

// evaluateCopy validates the copy of a template's objects to a group. Secrets are looked up for that group, which may not be allowed the template's.
func (s *Service) evaluateCopy(ctx context.Context, template, g *state.Group, base *compile.Compiled) (*evaluation, error) {
	tx := &transaction{group: g.ID(), owner: template.Meta().GetTemplate(), editsAll: true, copiesTemplate: true, command: func(*state.Group) (draft, error) {
		commit := &musterv1.CommitCommand{Message: fmt.Sprintf("copy template %s at r%d", template.ID(), template.Revision())}
		for e := range template.Stable().View().Entries() {
			commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: proto.CloneOf(e.Resource)}})
		}
		return draft{commit: commit}, nil
	}}
	return s.evaluateWithLookups(ctx, tx, g, func() (*evaluation, error) { return s.evaluate(ctx, tx, g, base) })
}

// checkTemplateEditor refuses a change of a template by anybody but an editor of all groups. Its objects reach groups that do not exist yet.
func checkTemplateEditor(g *musterv1.Group, editsAll bool) error {
	if g.GetTemplate() == "" || editsAll {
		return nil
	}
	return status.Errorf(codes.PermissionDenied, "changing group %q requires role editor for all groups, because it is a template for new groups", g.GetId())
}

// checkTemplateUpdate refuses an update of a template that the caller may not make, and a change of the field template. The state machine
// cannot refuse that change, because stored logs may have one.
func (s *Service) checkTemplateUpdate(ctx context.Context, update *musterv1.Group) error {
	g, err := s.readGroup(ctx, update.GetId(), true)
	if err != nil {
		return err
	}
	if name := update.GetTemplate(); name != "" && name != g.Meta().GetTemplate() {
		return &state.InvalidError{Field: "group.template", Reason: "cannot be changed after creation"}
	}
	return checkTemplateEditor(g.Meta(), editsAllGroups(ctx))
}

// checkTemplate refuses a transaction of a template that its caller may not make, or that gives it an object without its owner.
func (e *evaluation) checkTemplate() error {
	name := e.before.Meta().GetTemplate()
	if name == "" || onlyLearns(e.commit) {
		return nil
	}
	if err := checkTemplateEditor(e.before.Meta(), e.tx.editsAll); err != nil {
		return err
	}
	var problems resource.Problems
	for _, c := range e.outcome.Changes {
		if c.After != nil && c.After.Owner() != name {
			problems = append(problems, resource.Problem{
				Object: c.Key, Code: resource.CodeConflict, Message: fmt.Sprintf("does not belong to owner %q, whose template the group is", name),
				Hint: "write it with --owner " + name,
			})
		}
	}
	return e.refuse(problems)
}
