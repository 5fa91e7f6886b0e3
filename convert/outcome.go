package convert

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// State says how well an object was converted.
type State string

// The states of an object.
const (
	// Exact objects have no notes, and neither has anything that they refer to or were made of.
	Exact State = "exact"
	// Changed objects work, with the differences that the notes describe.
	Changed State = "changed"
	// Closed objects admit nobody: a route responds with 503, and any other object was left out.
	Closed State = "closed"
)

// Outcome is what became of one object.
type Outcome struct {
	Key   resource.Key
	Name  string
	State State
	// Place is the object's source, as a problem without a message.
	Place resource.Problem
	// Notes are those of [Result.Problems] that are about this object.
	Notes resource.Problems
}

// Outcomes returns one outcome for each of the resources, in order, then those of the objects that were
// left out. A problem that concerns no object, such as a manifest of another kind, is in none of them.
func (r *Result) Outcomes() []Outcome {
	rest := maps.Clone(r.outcomes)
	all := make([]Outcome, 0, len(r.Resources))
	states := map[resource.Key]State{}
	for _, object := range r.Resources {
		key := resource.KeyOf(object)
		o := Outcome{Key: key, Name: nameOf(object), State: Exact, Place: r.Places[key]}
		if known := rest[key]; known != nil {
			o.State, o.Notes = known.State, known.Notes
			delete(rest, key)
		}
		if closed.Is(object.GetService().GetPlugins()) || closed.Is(object.GetRoute().GetPlugins()) || closed.Is(object.GetPluginConfig().GetPlugins()) ||
			(object.GetStreamRoute() != nil && !hasNodes(object.GetStreamRoute().GetUpstream())) ||
			proto.Equal(object.GetGlobalRule().GetPlugins()["ip-restriction"], closed.NoAddress()) {
			o.State = Closed
		}
		states[key], all = o.State, append(all, o)
	}
	for i, object := range r.Resources {
		route := object.GetRoute()
		for _, parent := range []resource.Key{{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}, {Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()}} {
			if inherited := states[parent]; inherited == Closed || (inherited == Changed && all[i].State == Exact) {
				all[i].State = inherited
			}
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(rest), compareKeys) {
		all = append(all, *rest[key])
	}
	return all
}

func compareKeys(a, b resource.Key) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), strings.Compare(a.ID, b.ID))
}

func nameOf(r *musterv1.Resource) string {
	return cmp.Or(r.GetService().GetName(), r.GetRoute().GetName(), r.GetStreamRoute().GetName(), r.GetUpstream().GetName(),
		r.GetConsumerGroup().GetName(), r.GetPluginConfig().GetName(), strings.Join(r.GetSsl().GetSnis(), ","), resource.KeyOf(r).ID)
}

// Close removes what a validator has refused in the resources, and adds notes that say so. Routes stay
// and respond with 503, so that no wider route takes their requests. It reports whether anything
// changed; the caller then validates again.
func (r *Result) Close(refused resource.Problems) bool {
	reasons := map[resource.Key]resource.Problem{}
	for _, p := range slices.Backward(refused) {
		if !p.Warning {
			reasons[p.Object] = p
		}
	}
	kept, done := closed.Objects(r.Resources, refused)
	if r.outcomes == nil {
		r.outcomes = map[resource.Key]*Outcome{}
	}
	for _, object := range r.Resources {
		key := resource.KeyOf(object)
		action, affected := done[key]
		if !affected {
			continue
		}
		reason, note := reasons[action.Cause], r.Places[key]
		note.Code, note.Message = reason.Code, "is skipped: "
		if action.Closed {
			note.Message = "is closed: "
		}
		switch {
		case action.Cause != key:
			note.Message += "it depends on the " + resource.KindName(action.Cause.Kind) + " at " + cmp.Or(r.Places[action.Cause].Path, "the top") + ", which is skipped"
		case reason.Path != "":
			note.Message, note.Hint = note.Message+reason.Path+": "+reason.Message, reason.Hint
		default:
			note.Message, note.Hint = note.Message+reason.Message, reason.Hint
		}
		o := cmp.Or(r.outcomes[key], &Outcome{Key: key})
		o.Name, o.State, o.Place, o.Notes = nameOf(object), Closed, r.Places[key], append(o.Notes, note)
		r.outcomes[key], r.Problems = o, append(r.Problems, note)
	}
	r.Resources = kept
	untie(kept, closedFirst)
	r.Problems.Sort()
	return len(done) > 0
}

// uses records that the objects made of a value depend on a part that is not below it, so that the
// notes on that part count for them.
func (c *converter) uses(object, part *value) {
	if users := c.users[part]; object != nil && part != nil && (len(users) == 0 || users[len(users)-1] != object) {
		c.users[part] = append(users, object)
	}
}

// apart records that the notes on a value count only for the objects that are made of it or use it.
func (c *converter) apart(v *value) {
	if c.made[v] == nil {
		c.made[v] = []resource.Key{}
	}
}

// omit records an object that is left out. The caller reports why.
func (c *converter) omit(kind musterv1.Kind, name string, from *value) {
	key := resource.Key{Kind: kind, ID: name}
	if _, taken := c.places[key]; !taken {
		c.made[from] = append(c.made[from], key)
		c.omitted = append(c.omitted, Outcome{Key: key, Name: name, State: Closed, Place: from.place()})
	}
}

// outcomes gives each note to the objects that were made of its value or of the nearest one above it, and to all
// that use those. A note that nothing claims may concern any service of its file, so none of them is exact.
func (c *converter) outcomes() map[resource.Key]*Outcome {
	all := map[resource.Key]*Outcome{}
	for i, o := range c.omitted {
		all[o.Key] = &c.omitted[i]
	}
	change := func(key resource.Key) *Outcome {
		if all[key] == nil {
			all[key] = &Outcome{Key: key, State: Changed}
		}
		return all[key]
	}
	unclaimed := map[string]bool{} // by file
	for _, p := range c.problems {
		seen := map[*value]bool{}
		for todo := []*value{c.noted[p]}; len(todo) > 0; todo = todo[1:] {
			v := todo[0]
			for v != nil && c.made[v] == nil && c.users[v] == nil {
				v = v.parent
			}
			if v == nil && todo[0] != nil {
				unclaimed[todo[0].file] = true
			}
			if v == nil || seen[v] {
				continue
			}
			seen[v], todo = true, append(todo, c.users[v]...)
			for _, key := range c.made[v] {
				if o := change(key); len(o.Notes) == 0 || o.Notes[len(o.Notes)-1] != p {
					o.Notes = append(o.Notes, p)
				}
			}
		}
	}
	for key, place := range c.places {
		if key.Kind == musterv1.Kind_KIND_SERVICE && unclaimed[place.File] {
			change(key)
		}
	}
	return all
}
