package state

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Templates are the groups whose objects new groups start with, ordered by owner, then by falling number of labels.
type Templates []*Group

// Templates returns the template groups. It costs O(groups).
func (s *State) Templates() (all Templates) {
	for g := range s.Groups() {
		if g.meta.GetTemplate() != "" {
			all = append(all, g)
		}
	}
	slices.SortStableFunc(all, func(a, b *Group) int {
		return cmp.Or(cmp.Compare(a.meta.GetTemplate(), b.meta.GetTemplate()), len(b.meta.GetLabels())-len(a.meta.GetLabels()))
	})
	return all
}

// For returns the templates of a group: of each owner's templates whose labels the group has, the one with the most labels. A tie is
// an [*InvalidError]. A template has no templates.
func (all Templates) For(meta *musterv1.Group) (chosen Templates, _ error) {
	var last *Group
	for _, t := range all {
		switch {
		case meta.GetTemplate() != "" || !hasLabels(meta, t.meta.GetLabels()):
		case last == nil || last.meta.GetTemplate() != t.meta.GetTemplate():
			chosen, last = append(chosen, t), t
		case len(last.meta.GetLabels()) == len(t.meta.GetLabels()):
			return nil, &InvalidError{"labels", fmt.Sprintf("match the templates %q and %q of owner %q equally well; give one of them another label",
				last.ID(), t.ID(), t.meta.GetTemplate())}
		}
	}
	return chosen, nil
}

func hasLabels(meta *musterv1.Group, labels map[string]string) bool {
	for name, value := range labels {
		if has, found := meta.GetLabels()[name]; !found || has != value {
			return false
		}
	}
	return true
}

// PreviewGroup returns a new group as it is before the copies of its templates, or why it cannot be created.
func (s *State) PreviewGroup(meta *musterv1.Group) (*Group, error) {
	next, result := s.createGroup(meta, nil)
	if result.Err != nil {
		return nil, result.Err
	}
	g, _ := next.Group(result.Group.GetId())
	return g, nil
}

// createFromTemplates creates a group and commits the command's copies to it, all or nothing. Copies of anything but the current
// revisions of the group's templates are a conflict, also if there are none: a template may be newer than the command.
func (s *State) createFromTemplates(cmd *musterv1.Command) (*State, Result) {
	next, result := s.createGroup(cmd.GetCreateGroup(), cmd.GetTime())
	if result.Err != nil {
		return s, result
	}
	templates, err := s.Templates().For(result.Group)
	if err != nil {
		return s, Result{Err: err}
	}
	isCopy := func(t *Group, c *musterv1.TemplateCopy) bool {
		return c.GetTemplate() == t.ID() && c.GetRevision() == t.Revision() && c.GetCommit().GetGroup() == result.Group.GetId()
	}
	if !slices.EqualFunc(templates, cmd.GetTemplateCopies(), isCopy) {
		return s, Result{Err: &RevisionConflict{Group: result.Group.GetId()}}
	}
	for _, c := range cmd.GetTemplateCopies() {
		if next, result = next.commit(c.GetCommit(), cmd); result.Err != nil {
			return s, result
		}
	}
	return next, Result{Group: result.Group}
}
