package ownership

import (
	"fmt"
	"iter"
	"slices"
	"sync"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
)

// Request says who makes a change.
type Request struct {
	// Owner is the owner that the request names; empty for none.
	Owner string
	// EditsAll is true for an editor of all groups. With an Owner, no other owner's objects block the request.
	EditsAll bool
}

// protects reports whether an entry, which may be nil, is protected against the request.
func (r Request) protects(e *state.Entry) bool {
	name := e.Owner()
	return name != "" && name != r.Owner && !r.enforces()
}

func (r Request) enforces() bool { return r.EditsAll && r.Owner != "" }

// checker has the state of one [Check]. Its functions visit the group at most once, and only if a change needs them.
type checker struct {
	Request
	impact.Difference
	problems resource.Problems

	// rules has the protected global rules by their enabled plugins.
	rules        map[string]*state.Entry
	inputs       guardInputs
	headers      func() []heldHeader
	unusedOwner  func() string
	protected    func() []*state.Entry
	ssls         func() serverNames
	secrets      func() secretUsers
	restrictions func() map[string]*state.Entry
	admitted     func() map[resource.Key]*state.Entry
	streamGuard  func() *state.Entry
	streamPorts  func() map[int32][]*state.Entry
	routeGuard   func() *state.Entry
	challenged   func() *state.Entry
}

// Check returns a problem for each change that would weaken an object of another owner than the request's, and for each
// reference between the objects of different owners. It costs O(changes + global rules); some kinds of change add O(owned
// objects) or O(ssls).
func Check(req Request, d impact.Difference) resource.Problems {
	c := &checker{Request: req, Difference: edits(d), rules: map[string]*state.Entry{}}
	for rule := range filter(d.After.All(musterv1.Kind_KIND_GLOBAL_RULE), req.protects) {
		for name := range enabledPlugins(rule) {
			c.rules[name] = rule
		}
	}
	c.inputs = inputsOf(d.After, filter(d.After.All(musterv1.Kind_KIND_GLOBAL_RULE), req.protects))
	c.headers = sync.OnceValue(func() []heldHeader {
		return heldHeaders(filter(d.After.All(musterv1.Kind_KIND_GLOBAL_RULE), req.protects))
	})
	c.unusedOwner = sync.OnceValue(func() string { return unusedOwner(d.After) })
	c.protected = sync.OnceValue(func() []*state.Entry { return slices.Collect(filter(d.After.Owned(), req.protects)) })
	c.ssls = sync.OnceValue(func() serverNames { return serverNamesOf(filter(d.After.All(musterv1.Kind_KIND_SSL), req.protects)) })
	c.admitted = sync.OnceValue(func() map[resource.Key]*state.Entry { return admittedBy(slices.Values(c.protected())) })
	c.secrets = sync.OnceValue(func() secretUsers { return secretUsersOf(c.protected()) })
	c.restrictions = sync.OnceValue(func() map[string]*state.Entry { return replaceableGuards(d.After, c.protected()) })
	c.streamGuard, c.streamPorts, c.routeGuard = sync.OnceValue(c.findStreamGuard), sync.OnceValue(c.findStreamPorts), sync.OnceValue(c.findRouteGuard)
	c.challenged = sync.OnceValue(func() *state.Entry { return first(slices.Values(c.protected()), hasChallenges) })
	for _, change := range c.Changes {
		c.checkOverrides(change)
		c.checkClientAddress(change)
		c.checkSlashes(change)
		if change.After != nil {
			c.checkReferences(change)
			c.checkReferrers(change)
			c.checkCodeOwners(change)
			c.checkSecrets(change)
			c.checkInputs(change)
			c.checkHeaders(change)
			c.checkSsl(change)
			c.checkDefaultListener(change)
			c.checkUnfiltered(change)
			c.checkChallenges(change)
			c.checkAdmitted(change)
			c.checkAnonymous(change)
			c.checkConsumers(change)
		}
	}
	c.checkRoutes()
	c.checkCodeOrder()
	c.checkPrecedence()
	return c.problems
}

// edits returns a difference without refreshed secrets and restored entries, whose objects are the same as before.
func edits(d impact.Difference) impact.Difference {
	d.Changes = slices.DeleteFunc(slices.Clone(d.Changes), func(c state.Change) bool { return c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED })
	return d
}

// refuse adds a problem whose message has one verb, for the protected object. remedy may be empty.
func (c *checker) refuse(object resource.Key, path, message string, protected *state.Entry, remedy string) {
	c.refuseBeside(object, path, message, protected.Key.String(), protected.Owner(), remedy)
}

// refuseBeside is refuse with the title and the owner of the protected object.
func (c *checker) refuseBeside(object resource.Key, path, message, title, name, remedy string) {
	hint := c.exceptionHint(object)
	if remedy != "" {
		hint = remedy + "; otherwise " + hint
	}
	c.problems = append(c.problems, resource.Problem{
		Object: object, Path: path, Code: resource.CodeConflict, Message: fmt.Sprintf(message, title+" of the owner "+name), Hint: hint,
	})
}

func resourceOf(e *state.Entry) *musterv1.Resource {
	if e == nil {
		return nil
	}
	return e.Resource
}

// getter returns a function that returns the objects of a view, and nil for other keys.
func getter(view state.View) func(resource.Key) *musterv1.Resource {
	return func(key resource.Key) *musterv1.Resource {
		e, _ := view.Get(key)
		return resourceOf(e)
	}
}

// pluginsOf returns the plugins that an entry, which may be nil, applies to HTTP requests.
func pluginsOf(e *state.Entry) map[string]*structpb.Struct { return httpPlugins(resourceOf(e)) }

func httpPlugins(r *musterv1.Resource) map[string]*structpb.Struct {
	for _, plugins := range [...]map[string]*structpb.Struct{
		r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins(),
		r.GetGlobalRule().GetPlugins(), r.GetConsumer().GetPlugins(), r.GetConsumerGroup().GetPlugins(),
	} {
		if plugins != nil {
			return plugins
		}
	}
	return nil
}

// enabledPlugins yields the names of an entry's plugins that are not switched off, in any order.
func enabledPlugins(e *state.Entry) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range pluginsOf(e) {
			if enables(e, name) && !yield(name) {
				return
			}
		}
	}
}

func enables(e *state.Entry, plugin string) bool {
	config := pluginsOf(e)[plugin]
	return config != nil && !config.GetFields()["_meta"].GetStructValue().GetFields()["disable"].GetBoolValue()
}

// entriesOf yields the entries of some kinds.
func entriesOf(view state.View, kinds ...musterv1.Kind) iter.Seq[*state.Entry] {
	return func(yield func(*state.Entry) bool) {
		for _, kind := range kinds {
			for e := range view.All(kind) {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// requestHandlers yields the entries whose plugins can apply to a request before it has a consumer.
func requestHandlers(view state.View) iter.Seq[*state.Entry] {
	return entriesOf(view, musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_ROUTE)
}

func filter(entries iter.Seq[*state.Entry], keep func(*state.Entry) bool) iter.Seq[*state.Entry] {
	return func(yield func(*state.Entry) bool) {
		for e := range entries {
			if keep(e) && !yield(e) {
				return
			}
		}
	}
}

// first returns the first entry that matches, or nil.
func first(entries iter.Seq[*state.Entry], matches func(*state.Entry) bool) *state.Entry {
	for e := range filter(entries, matches) {
		return e
	}
	return nil
}
