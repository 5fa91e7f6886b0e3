package fanout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Selector names groups, or requires labels of them. The zero value matches all groups.
type Selector struct {
	// Names are ids or names.
	Names  []string
	labels map[string]string
}

// ParseSelector reads either ids or key=value pairs. It refuses an empty term, as from an unset variable.
func ParseSelector(terms []string) (Selector, error) {
	s := Selector{labels: map[string]string{}}
	if len(terms) == 0 {
		return s, errors.New("is empty; give ids such as eu,us or labels such as env=prod")
	}
	for _, term := range terms {
		key, value, isLabel := strings.Cut(term, "=")
		switch first, repeated := s.labels[key]; {
		case key == "":
			return s, fmt.Errorf("has %q, which is neither an id nor of the form key=value", term)
		case !isLabel:
			s.Names = append(s.Names, term)
		case repeated && first != value:
			return s, fmt.Errorf("has two values for %s, but a group has only one", key)
		default:
			s.labels[key] = value
		}
	}
	if len(s.Names) > 0 && len(s.labels) > 0 {
		return s, errors.New("takes either ids or labels, not both")
	}
	return s, nil
}

// Select returns the named groups in the order of their names, and fails if one is missing. Otherwise it returns the groups
// with all the labels: first those in order, then the others by id. Labels match a template only for its owner.
func (s Selector) Select(groups []*musterv1.Group, ownerName string, order []string) (selected []*musterv1.Group, _ error) {
	for _, name := range s.Names {
		i := slices.IndexFunc(groups, func(g *musterv1.Group) bool { return g.GetId() == name })
		if i < 0 {
			i = slices.IndexFunc(groups, func(g *musterv1.Group) bool { return g.GetName() == name })
		}
		if i < 0 {
			return nil, fmt.Errorf("group %q does not exist, or you have no access to it", name)
		}
		if !slices.Contains(selected, groups[i]) {
			selected = append(selected, groups[i])
		}
	}
	if len(s.Names) > 0 {
		return selected, nil
	}
	for _, g := range groups {
		if s.matches(g) && owner.Selects(ownerName, g) {
			selected = append(selected, g)
		}
	}
	rank := map[string]int{} // 0 for the groups that are not in order
	for i, id := range order {
		rank[id] = i - len(order)
	}
	slices.SortFunc(selected, func(a, b *musterv1.Group) int {
		return cmp.Or(cmp.Compare(rank[a.GetId()], rank[b.GetId()]), cmp.Compare(a.GetId(), b.GetId()))
	})
	return selected, nil
}

func (s Selector) matches(g *musterv1.Group) bool {
	for key, want := range s.labels {
		if value, has := g.GetLabels()[key]; !has || value != want {
			return false
		}
	}
	return true
}
