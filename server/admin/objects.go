package admin

import (
	"bytes"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/listing"
)

// prepareObjects restores the stored secrets in objects that hold masks, and validates each
// object by itself. It does not modify changes: a second attempt needs the masks again.
func (s *Service) prepareObjects(g *state.Group, owner string, changes []*musterv1.Change) ([]*musterv1.Change, []*musterv1.Warning, error) {
	stored := &storedObjects{view: g.View(), owner: owner, changes: changes}
	stored.byLikeness = func(kind musterv1.Kind) finder { return s.byLikeness(g, kind) }
	validator := s.validator(g.View(), changes)
	out := slices.Clone(changes)
	var vs []violation
	var warnings []*musterv1.Warning
	for i, c := range changes {
		if c.GetPut() == nil {
			continue
		}
		at := putPath(i, resource.KeyOf(c.GetPut()))
		put, restored, missing := c.GetPut(), []string(nil), []string(nil)
		if hasMask(put) {
			put, restored, missing = resource.Unmask(put, stored.before(put))
			out[i] = &musterv1.Change{Action: &musterv1.Change_Put{Put: put}, Form: c.Form}
		}
		for _, path := range missing {
			vs = append(vs, violationAt(at, resource.Problem{
				Path: path, Code: resource.CodeInvalid, Message: "*** is a placeholder for a stored secret, but no secret is stored for this field",
				Hint: "write the value itself, or read the object with its secrets revealed",
			}))
		}
		problems := validator.Resource(put)
		var old resource.Problems
		if len(problems) > 0 {
			old = validator.Resource(stored.before(put))
		}
		for _, p := range problems {
			switch {
			case slices.Contains(missing, p.Path):
			case p.Warning && p.Code != resource.CodeInvalid, hasProblem(old, p):
				// It is valid, though a part has no effect. Or the stored object has the same problem, for example a certificate that
				// has expired since.
				v := violationAt(at, p)
				warnings = append(warnings, &musterv1.Warning{Field: v.field, Message: v.message, Hint: v.hint})
			case slices.Contains(restored, p.Path):
				p.Message, p.Hint = "the stored secret that *** refers to is not valid here: "+p.Message, "write the new secret"
				vs = append(vs, violationAt(at, p))
			default:
				vs = append(vs, violationAt(at, p))
			}
		}
	}
	if len(vs) > 0 {
		return nil, nil, &invalidError{bounded(vs)}
	}
	return out, warnings, nil
}

// hasMask is resource.HasMask with a shortcut: encoding an object costs a fraction of visiting its texts.
func hasMask(r *musterv1.Resource) bool {
	if encoded, err := proto.Marshal(r); err == nil && !bytes.Contains(encoded, []byte("***")) {
		return false
	}
	return resource.HasMask(r)
}

func hasProblem(problems resource.Problems, p resource.Problem) bool {
	return slices.ContainsFunc(problems, func(o resource.Problem) bool { return o.Path == p.Path && o.Message == p.Message })
}

// storedObjects finds the stored object that a put replaces or renames.
type storedObjects struct {
	view       state.View
	byLikeness func(musterv1.Kind) finder
	// owner is the one that the request names. A copy of another owner's object must not get its secrets.
	owner   string
	changes []*musterv1.Change
	// alike indexes the stored objects of a kind by resource.Likeness, at least those that are like a put. The value is nil
	// where several are alike. It is built on demand.
	alike map[musterv1.Kind]map[string]*musterv1.Resource
}

// before returns the object that put replaces, else the one that it is a renamed copy of, or nil.
func (o *storedObjects) before(put *musterv1.Resource) *musterv1.Resource {
	key := resource.KeyOf(put)
	if e, ok := o.view.Get(key); ok {
		return e.Resource
	}
	likeness := resource.Likeness(put)
	if likeness == "" {
		return nil
	}
	if o.alike[key.Kind] == nil {
		o.index(key.Kind)
	}
	return o.alike[key.Kind][likeness]
}

func (o *storedObjects) index(kind musterv1.Kind) {
	alike := map[string]*musterv1.Resource{}
	add := func(e *state.Entry) {
		if e.Key.Kind != kind || otherOwner(o.owner, e) != "" {
			return
		}
		r := e.Resource
		likeness := resource.Likeness(r)
		_, several := alike[likeness]
		if alike[likeness] = r; several {
			alike[likeness] = nil
		}
	}
	if kind == musterv1.Kind_KIND_CREDENTIAL {
		// All keys of a consumer are alike, so only one that this transaction deletes can
		// have been renamed.
		for _, c := range o.changes {
			if e, ok := o.view.Get(resource.KeyFromProto(c.GetDelete())); ok {
				add(e)
			}
		}
	} else {
		for e := range o.candidates(kind) {
			add(e)
		}
	}
	if o.alike == nil {
		o.alike = map[musterv1.Kind]map[string]*musterv1.Resource{}
	}
	o.alike[kind] = alike
}

// candidates yields at least the stored objects of a kind that are like one of the puts.
func (o *storedObjects) candidates(kind musterv1.Kind) iter.Seq[*state.Entry] {
	if len(o.changes) > plan.MaxSelected { // such a transaction does not pay for an index
		return o.view.All(kind)
	}
	var terms []string
	for _, c := range o.changes {
		if c.GetPut() != nil && plan.Key(c).Kind == kind {
			terms = append(terms, listing.LikenessTerm(c.GetPut()))
		}
	}
	return o.byLikeness(kind)(terms)
}
