package state

import (
	"fmt"
	"iter"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// MaxForm bounds the form of a resource, in bytes.
const MaxForm = 2048

// A form says how a client wrote a resource, and is opaque to the store. A group keeps the forms of its current
// resources only, so that history, rollouts, diffs, digests and compilation never see one.

// Form returns the form in which an entry of the group was written. It is empty unless the entry is the current one.
func (g *Group) Form(e *Entry) string {
	if g.forms == nil {
		return ""
	}
	form, found := g.forms.Get(entryKey(e.Key))
	if !found {
		return ""
	}
	if current, _ := g.view.Get(e.Key); current.Revision != e.Revision {
		return ""
	}
	return form
}

// formsAfter returns the forms after the transaction of some changes: before itself if they are the same, and nil if
// there are none.
func (t *transaction) formsAfter(before *radix.Tree[string], changes []*musterv1.Change) *radix.Tree[string] {
	if !t.view.rules().keepsForms() {
		return nil
	}
	forms, given := before, map[resource.Key]bool{}
	for _, c := range changes {
		if key := resource.KeyOf(c.GetPut()); c.Form != nil && t.view.has(key) {
			forms, given[key] = withForm(forms, key, c.GetForm()), true
		}
	}
	for _, c := range t.differ {
		if c.edited() && !given[c.Key] {
			forms = withForm(forms, c.Key, "")
		}
	}
	return forms
}

// withForm sets a form in a tree, or removes it if it is empty. A nil tree is empty.
func withForm(forms *radix.Tree[string], key resource.Key, form string) *radix.Tree[string] {
	old := ""
	if forms != nil {
		old, _ = forms.Get(entryKey(key))
	}
	switch {
	case form == old:
	case form != "":
		if forms == nil {
			forms = radix.New[string]()
		}
		forms, _, _ = forms.Insert(entryKey(key), form)
	case forms.Len() == 1:
		return nil
	default:
		forms, _, _ = forms.Delete(entryKey(key))
	}
	return forms
}

// formRecords yields the group's forms in the order of its resources.
func (g *Group) formRecords() iter.Seq[*musterv1.SnapshotRecord] {
	return func(yield func(*musterv1.SnapshotRecord) bool) {
		if g.forms == nil {
			return
		}
		g.forms.Root().Walk(func(key []byte, form string) bool {
			e, _ := g.view.entries.Get(key)
			return !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Form{Form: &musterv1.SnapshotForm{Key: e.Key.Proto(), Form: form}}})
		})
	}
}

// form follows the resources and revisions of its group.
func (b *builder) form(f *musterv1.SnapshotForm) error {
	key := resource.KeyFromProto(f.GetKey())
	if b.group == nil || !levelOf(b.group.meta.GetLevel()).keepsForms() {
		return fmt.Errorf("is the form of %s, out of place", key)
	}
	b.group.forms = withForm(b.group.forms, key, f.GetForm())
	return nil
}

// checkForms fails if a restored group has the form of a resource that it lacks.
func (g *Group) checkForms() (err error) {
	if g.forms != nil {
		g.forms.Root().Walk(func(key []byte, _ string) bool {
			if _, found := g.view.entries.Get(key); !found {
				err = fmt.Errorf("ends group %q, which has the form of %s but not the resource", g.ID(), key)
			}
			return err != nil
		})
	}
	return err
}
