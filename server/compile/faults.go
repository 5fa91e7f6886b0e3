package compile

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// fault is an object that is not served as it is stored.
type fault struct {
	object resource.Key
	effect effect
	// cause is the first reason. It may be a problem of another object.
	cause resource.Problem
}

// effect is what becomes of an object with a fault. Of several effects the lowest is reported.
type effect int

const (
	withholds effect = iota
	closedRoute
	closedStream
	closedSsl
	closedConsumer
	oversized
	closesDependents
	leftOut
	withoutPlugin
)

func (e effect) String() string {
	return [...]string{
		withholds:        "blocks the revision",
		closedRoute:      "responds with 503",
		closedStream:     "closes its connections",
		closedSsl:        "is not served",
		closedConsumer:   "cannot authenticate",
		oversized:        "may be refused by data planes",
		closesDependents: "closes what depends on it",
		leftOut:          "is left out",
		withoutPlugin:    "is served without a plugin",
	}[e]
}

// maxReason bounds the reason of a fault, in bytes.
const maxReason = 300

// Report counts the objects that are not served as they are stored, whichever change caused it,
// and lists at most limit of them. If Withheld is set, requests would pass unchecked and the
// compilation must not be served. The caller sets Group and Revision.
func (c *Compiled) Report(limit int) *musterv1.CompileReport {
	report := &musterv1.CompileReport{Total: uint32(len(c.faults))}
	for _, f := range c.faults[:min(len(c.faults), limit)] {
		report.Faults = append(report.Faults, &musterv1.CompileFault{Object: f.object.Proto(), Effect: f.effect.String(), Reason: f.reason()})
	}
	if len(c.faults) > 0 && c.faults[0].effect == withholds {
		f := c.faults[0]
		report.Withheld = "requests would pass without " + f.object.String() + ": " + f.reason()
	}
	return report
}

func (f fault) reason() string {
	p := resource.Problem{Path: f.cause.Path, Message: f.cause.Message}
	if f.cause.Object != f.object {
		p.Object = f.cause.Object
	}
	text := p.String()
	if len(text) > maxReason {
		text = strings.ToValidUTF8(text[:maxReason], "") + "..."
	}
	return text
}

// fail records a fault if there is a cause, and reports whether there is one. The causes do not
// become problems of the transaction.
func (t *txn) fail(object resource.Key, e effect, causes resource.Problems) bool {
	if len(causes) == 0 {
		return false
	}
	cause := causes[0]
	cause.Object = cmp.Or(cause.Object, object)
	t.faults = append(t.faults, fault{object, e, cause})
	return true
}

// obstacles returns why no part of an object can be trusted: it has something that this version
// cannot read, or refers to a secret that the group does not have. Validation refuses both in a
// changed object.
func (w *worker) obstacles(key resource.Key) resource.Problems {
	problems, known := w.checked[key]
	if known || key.ID == "" {
		return problems
	}
	if e, found := w.view.Get(key); found {
		problems = append(resource.Unreadable(e.Resource), w.missingSecrets(e)...)
		if key.Kind != musterv1.Kind_KIND_GLOBAL_RULE { // see closeRoutesOfRules
			problems = append(problems, w.deletedSecrets(key)...)
		}
	}
	w.checked[key] = problems
	return problems
}

func (w *worker) missingSecrets(e *state.Entry) resource.Problems {
	if e.Served() == e.Resource {
		return nil
	}
	var problems resource.Problems
	for _, ref := range resource.SecretRefs(withoutLegacyPlugins(e.Resource)) {
		if _, known := w.view.Secret(ref); !known && !w.view.SecretDeleted(ref) {
			problems = append(problems, resource.Problem{Object: e.Key, Code: resource.CodeReference, Message: "the secret " + ref + " is not available"})
		}
	}
	return problems
}

// effectOn is the effect of a problem for which the object was not closed explicitly.
func (t *txn) effectOn(key resource.Key) effect {
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_CONSUMER_GROUP,
		musterv1.Kind_KIND_CUSTOM_PLUGIN:
		return closesDependents
	case musterv1.Kind_KIND_SETTINGS:
		return withholds
	}
	if e, found := t.view.Get(key); found && Guards(e.Resource) {
		return withholds
	}
	return leftOut
}

// settle returns the faults of the new compilation, one for each object, and all of its
// problems. Both are complete because each transaction compiles all faulty objects again.
func (t *txn) settle() ([]fault, resource.Problems) {
	closed := map[resource.Key]bool{}
	for _, f := range t.faults {
		closed[f.object] = closed[f.object] || f.effect <= closedConsumer
	}
	problems := sortedProblems(t.problems)
	for _, p := range problems {
		if !p.Warning && !closed[p.Object] {
			t.fail(p.Object, t.effectOn(p.Object), resource.Problems{p})
		}
	}
	slices.SortStableFunc(t.faults, func(a, b fault) int {
		return cmp.Or(cmp.Compare(a.effect, b.effect), cmp.Compare(a.object.Kind, b.object.Kind), cmp.Compare(a.object.ID, b.object.ID))
	})
	seen := map[resource.Key]bool{}
	faults := slices.DeleteFunc(t.faults, func(f fault) bool {
		again := seen[f.object]
		seen[f.object] = true
		return again
	})
	for i := range faults {
		// Reports are for readers who may not see secrets, and a message may quote a value.
		cause := &faults[i].cause
		if e, found := t.view.Get(cause.Object); found && e.Served() != e.Resource && cause.Code != resource.CodeUnknown && cause.Code != resource.CodeReference {
			cause.Message = "cannot be compiled (the details could reveal a secret)"
		}
	}
	return faults, problems
}

// caused returns the problems for which the transaction is refused: those of changed objects
// and of what closes them, and new ones of objects that were served until now. A warning is a
// problem that is tolerated in a stored object; it counts only if that object changed.
func (t *txn) caused(faults []fault, problems resource.Problems) resource.Problems {
	type identity struct {
		object        resource.Key
		path, message string
	}
	old, wasClosed, blamed := map[identity]bool{}, map[resource.Key]bool{}, map[resource.Key]bool{}
	for _, p := range t.from.problems {
		old[identity{p.Object, p.Path, p.Message}] = true
	}
	for _, f := range t.from.faults {
		wasClosed[f.object] = f.effect == closedRoute || f.effect == closedStream
	}
	for _, f := range faults {
		if _, changed := t.changed[f.object]; changed {
			blamed[f.cause.Object] = true
		}
	}
	var out resource.Problems
	for _, p := range problems {
		_, changed := t.changed[p.Object]
		newlyBroken := !old[identity{p.Object, p.Path, p.Message}] && !wasClosed[p.Object]
		causedError := !p.Warning && (blamed[p.Object] || newlyBroken)
		if changed || causedError {
			p.Warning = false
			out = append(out, p)
		}
	}
	return out
}
