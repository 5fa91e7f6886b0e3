package compile

import (
	"context"
	"slices"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// Key names one xDS resource.
type Key struct{ TypeURL, Name string }

// View says which clients a resource is for.
type View int

// The views.
const (
	// ViewAll: every client gets the resource.
	ViewAll View = iota
	// ViewDelta: only clients of the incremental protocol, which can use VHDS.
	ViewDelta
	// ViewSotW: only clients of the state-of-the-world protocol.
	ViewSotW
	// ViewGRPC: only gRPC's own xDS clients.
	ViewGRPC
)

// Resource is one xDS resource. It is immutable.
type Resource struct {
	Key
	// Body is the deterministic encoding of the message itself, without an Any
	// around it.
	Body []byte
	// Origins are the objects that the resource was made from, nearest first.
	Origins []resource.Key
	// View says which clients the resource is for.
	View View

	// hidden counts the routes that a virtual host leaves out because others take their requests.
	hidden int
	// parts is how many bytes the parts of a divided catch-all have, in its head.
	parts int
	// expansion is how many bytes the listener https grows by for Envoys with an older bootstrap.
	expansion int
	// separate is the same for the chains of a listener that share their filters only on Envoy 1.40. It counts as compiled size.
	separate int
}

// Delta is what differs between two compilations.
type Delta struct {
	// Upsert holds new resources and those whose bytes differ, by type and name.
	Upsert []Resource
	// Remove holds what is no longer there, by type and name.
	Remove []Key
}

// Compiled is a group's compilation. It is immutable; all methods are safe for
// concurrent use.
type Compiled struct {
	// fixed is what does not depend on the group.
	fixed *fixed
	// started is false only of Empty.
	started bool
	// ingress is that of the view: it changes the default charset.
	ingress bool
	// manyKeys says whether API keys are spread over shards.
	manyKeys bool
	// keepsSlashes is the setting keep_escaped_slashes, on which every route depends.
	keepsSlashes bool
	tree         tree
	// redirect holds the routes with which virtual hosts begin: see txn.globalRedirect.
	redirect string
	// bodyLimit is that of the global rules, which every route applies.
	bodyLimit plugin.GlobalBodyLimit
	// challenges is nil without claims to names that HTTP-01 may validate.
	challenges *challenges
	// routes holds the placements of each route, by id.
	routes *radix.Tree[placedRoute]
	// owned lists the xDS resources that an object has to itself, by key.
	owned *radix.Tree[[]Key]
	// parts holds what objects add to configurations that plugins share (see partAt),
	// partsOf where each object's stand.
	parts   *radix.Tree[part]
	partsOf *radix.Tree[[]string]
	// keysByAge orders the parts of API keys that partsAt lists, the oldest first: see ageKey.
	keysByAge *radix.Tree[struct{}]
	// out holds what was compiled, raw the xds_resources also by their ids.
	out, raw  *radix.Tree[*Resource]
	*findings // a pointer keeps Compiled comparable
	usage     usage
}

// findings is what is wrong with a compilation.
type findings struct {
	// faults are the objects that are not served as they are stored, the most severe first.
	faults []fault
	// problems are all that the compilation has, and large the resources above their size limit.
	problems resource.Problems
	large    []Key
	// warnings are those of the last transaction.
	warnings resource.Problems
	// leftShards says whether the last transaction ended the use of shards for API keys.
	leftShards bool
}

// Warnings returns where the objects that Next or Full was given behave differently from APISIX because
// of other plugins or other routes. The compiler refuses nothing for them.
func (c *Compiled) Warnings() resource.Problems { return c.warnings }

// For returns the compilation as that of a view with the same content, such as the committed one after a
// trial. The view that was compiled can then be freed.
func (c *Compiled) For(v state.View) *Compiled {
	next := *c
	next.usage.view = v
	return &next
}

// fixed is what all compilations of a group share.
type fixed struct {
	plugins  *plugin.Plugins
	notFound []byte
	parallel Parallel // nil for none
}

// Empty is the compilation to begin with. It holds no xDS resource, not even those that every
// group has.
func Empty() *Compiled { return EmptyWith(nil) }

// EmptyWith is Empty for compilations that spread large changes over several cores, as do all that follow from them. Their
// results are the same. parallel may be nil.
func EmptyWith(parallel Parallel) *Compiled {
	return emptyOf(&fixed{plugin.Set(), encodedRoutes(notFoundRoute()), parallel})
}

func emptyOf(f *fixed) *Compiled {
	return &Compiled{
		findings: &findings{},
		fixed:    f,
		tree:     newTree(),
		routes:   radix.New[placedRoute](),
		owned:    radix.New[[]Key](),
		parts:    radix.New[part](),
		partsOf:  radix.New[[]string](),
		out:      radix.New[*Resource](),
		raw:      radix.New[*Resource](),

		keysByAge: radix.New[struct{}](),
	}
}

// Full compiles a whole view; the Delta holds everything.
func Full(v state.View) (*Compiled, Delta, resource.Problems) { return FullWith(nil, v) }

// FullWith is Full that begins with [EmptyWith].
func FullWith(parallel Parallel, v state.View) (*Compiled, Delta, resource.Problems) {
	return EmptyWith(parallel).Next(v, allOf(v))
}

// allOf returns the changes that create a view.
func allOf(v state.View) []state.Change {
	changes := make([]state.Change, 0, v.Len())
	for e := range v.Entries() {
		changes = append(changes, state.Change{Key: e.Key, After: e})
	}
	return changes
}

// Guards reports whether an object keeps requests out, so that leaving it out because it
// cannot be compiled would let them in.
func Guards(r *musterv1.Resource) bool {
	return r.GetGlobalRule() != nil || r.GetSsl().GetClient() != nil
}

// Next compiles the view that differs from the one c was compiled from by the
// changes. It costs O(what the changes touch + the objects with faults). The problems
// are those that the changes cause; Report has all. An object with a problem is closed or
// left out, and everything else is compiled.
func (c *Compiled) Next(v state.View, changes []state.Change) (*Compiled, Delta, resource.Problems) {
	if c.started && c.ingress != v.Ingress() {
		return c.recompile(v)
	}
	t := c.txn(v)
	t.countObjects(changes)
	t.compile(changes)
	return t.commit()
}

// recompile compiles the whole view, whose Ingress differs from c's, and returns what differs from c.
func (c *Compiled) recompile(v state.View) (*Compiled, Delta, resource.Problems) {
	next, delta, problems := FullWith(c.fixed.parallel, v)
	delta.Upsert = slices.DeleteFunc(delta.Upsert, func(r Resource) bool {
		before := c.effective(r.Key)
		return before != nil && before.View == r.View && string(before.Body) == string(r.Body)
	})
	removed := func(_ []byte, r *Resource) bool {
		if next.effective(r.Key) == nil {
			delta.Remove = append(delta.Remove, r.Key)
		}
		return false
	}
	c.out.Root().Walk(removed)
	c.raw.Root().Walk(removed)
	slices.SortFunc(delta.Remove, compareKeys)
	delta.Remove = slices.Compact(delta.Remove)
	return next, delta, problems
}

// NextWithin is Next for changes that may be refused. It stops with a *SizeError before it has
// built more than the limit, or with the error of ctx. The view must have the Ingress of c's.
func (c *Compiled) NextWithin(ctx context.Context, v state.View, changes []state.Change, limit Limit) (*Compiled, Delta, resource.Problems, error) {
	t := c.txn(v)
	t.countObjects(changes)
	if err := t.within(ctx, limit, func() { t.compile(changes) }); err != nil {
		return nil, Delta{}, nil, err
	}
	next, delta, problems := t.commit()
	return next, delta, problems, nil
}

func (t *txn) compile(changes []state.Change) {
	if !t.from.started {
		t.begin()
	}
	t.objects(changes)
	for _, f := range t.from.faults {
		if _, done := t.changed[f.object]; !done {
			t.object(f.object)
		}
	}
	t.updateSlashes()
	t.anonymousChanged()
	t.refuseAuthPairs(changes)
	t.refuseBlindRules(changes)
	t.closeRoutesOfRules()
	t.updateBodyLimit()
	t.compileRoutes()
	t.warnOfRewrites()
	t.compileTree()
	t.warnOfTies()
	t.warnOfHiddenKeys()
	t.compileShared()
	t.compileChallengeNodes()
}
