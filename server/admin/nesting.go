package admin

import (
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// recordNesting replaces the puts of children by puts whose forms have a [plan.Nesting]. Only a writer of files states one. Otherwise a
// nested child stays so, because an edit must not keep it alive once it leaves its file, and any other child is separate.
//
// writer is the release of the author's command line. That of the previous release writes files and states nothing.
func recordNesting(g *state.Group, changes []*musterv1.Change, writer release.Number) {
	for i, c := range changes {
		if _, isChild := plan.ParentOf(c.GetPut()); !isChild {
			continue
		}
		form, stored, unchanged := c.GetForm(), "", false
		if e, exists := g.View().Get(plan.Key(c)); exists {
			stored, unchanged = g.Form(e), storesSame(e, c.GetPut())
		}
		nesting, had := plan.NestingOf(form), plan.NestingOf(stored)
		if unchanged && (c.Form == nil || (nesting != plan.Unrecorded && form == string(nesting))) {
			form = stored // it has the marks of APISIX's API
		}
		switch stated := nesting != plan.Unrecorded; {
		case unchanged && (!stated || had == plan.Unrecorded): // a write that changes nothing makes no revision
			nesting = had
		case stated:
		case had == plan.Nested:
			nesting = had
		case writer >= release.Current:
			nesting = plan.Separate
		}
		changes[i] = &musterv1.Change{Action: c.GetAction(), Form: new(nesting.In(form))}
	}
}
