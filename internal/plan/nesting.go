package plan

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Nesting says whether a route, stream route or credential was written inside its parent. It is stored as a mark of the object's form, so
// it is in no digest, diff or dump.
type Nesting string

const (
	// Unrecorded is the nesting of an object that an earlier release has written, or that was restored from the history.
	Unrecorded Nesting = ""
	// Nested is that of an object that a file has inside its parent.
	Nested Nesting = "parent:nested"
	// Separate is that of an object at the top of a file, or from an API.
	Separate Nesting = "parent:separate"
)

func isNesting(mark string) bool { return Nesting(mark) == Nested || Nesting(mark) == Separate }

// NestingOf returns the nesting in a form.
func NestingOf(form string) Nesting {
	for mark := range strings.FieldsSeq(form) {
		if isNesting(mark) {
			return Nesting(mark)
		}
	}
	return Unrecorded
}

// In returns a form with this nesting in place of its own.
func (n Nesting) In(form string) string {
	marks := slices.DeleteFunc(strings.Fields(form), isNesting)
	return strings.TrimSpace(strings.Join(append(marks, string(n)), " "))
}

// ParentOf returns the service or consumer in which a file can nest an object, which may be nil.
func ParentOf(r *musterv1.Resource) (parent resource.Key, isChild bool) {
	if c := r.GetCredential(); c != nil {
		return resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: c.GetConsumer()}, true
	}
	if id := cmp.Or(r.GetRoute().GetServiceId(), r.GetStreamRoute().GetServiceId()); id != "" {
		return resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}, true
	}
	return resource.Key{}, false
}

// Nest adds the wanted nesting to the puts of children that have one. An unchanged child is sent too if its stored nesting is the other one.
func (p *Plan) Nest(wanted map[resource.Key]Nesting, stored []*musterv1.StoredResource) {
	moved := map[resource.Key]bool{}
	for _, sr := range stored {
		key, had := resource.KeyOf(sr.GetResource()), NestingOf(sr.GetForm())
		if p.same[key] != nil && had != Unrecorded && wanted[key] != Unrecorded && had != wanted[key] {
			moved[key] = true
		}
	}
	for _, r := range p.wanted {
		if key := resource.KeyOf(r); moved[key] {
			delete(p.same, key)
			p.Puts = append(p.Puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
	}
	for _, c := range p.Puts {
		if _, isChild := ParentOf(c.GetPut()); isChild && wanted[Key(c)] != Unrecorded {
			c.Form = new(string(wanted[Key(c)]))
		}
	}
}
