package state

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func inForm(r *musterv1.Resource, form string) *musterv1.Change {
	c := put(r)
	c.Form = &form
	return c
}

func formOf(s *State, key string) string {
	g, _ := s.Group("g")
	if e, found := g.View().Get(key2(key)); found {
		return g.Form(e)
	}
	return ""
}

func TestForms_FollowTheWrites(t *testing.T) {
	start := do(t, New(), &musterv1.Group{Id: "g", Level: 5},
		commit("g", put(service("s", "")), inForm(route("r", "s", "first"), "a")), commit("g", inForm(route("r", "s", ""), "b")))
	setLevel := func(l uint32) any { return &musterv1.CommitCommand{Group: "g", Level: l} }
	for name, c := range map[string]struct {
		commands  []any
		form      string
		revisions uint64
	}{
		"the same form":             {[]any{commit("g", inForm(route("r", "s", ""), "b"))}, "b", 0},
		"only the form":             {[]any{commit("g", inForm(route("r", "s", ""), "c"))}, "c", 1},
		"the empty form":            {[]any{commit("g", inForm(route("r", "s", ""), ""))}, "", 1},
		"another writer, no change": {[]any{commit("g", put(route("r", "s", "")))}, "b", 0},
		"another writer":            {[]any{commit("g", put(route("r", "s", "x")))}, "", 1},
		"another object":            {[]any{commit("g", inForm(service("s", "x"), "c"))}, "b", 1},
		"a rollback":                {[]any{&musterv1.CommitCommand{Group: "g", RollbackTo: 1}}, "", 1},
		"a cascade":                 {[]any{commit("g", del("service/s")), commit("g", put(service("s", "")), put(route("r", "s", "")))}, "", 2},
		"a lower level":             {[]any{setLevel(4), commit("g", inForm(route("r", "s", ""), "c")), setLevel(5)}, "", 2},
	} {
		s := do(t, start, c.commands...)
		restored, err := Restore(s.Snapshot())
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		g, _ := s.Group("g")
		if formOf(s, "route/r") != c.form || formOf(restored, "route/r") != c.form || g.Revision() != 2+c.revisions {
			t.Errorf("%s: got %q, and %q from a snapshot, at revision %d", name, formOf(s, "route/r"), formOf(restored, "route/r"), g.Revision())
		}
	}
}

func TestForms_AreNoDifference(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g", Level: 5},
		commit("g", put(service("s", "old"))), commit("g", put(service("s", ""))), commit("g", inForm(service("s", ""), "a")))
	g, _ := s.Group("g")
	changes, _ := g.Changes(2, 3)
	first, _ := g.At(1)
	old, _ := first.Get(key2("service/s"))
	if len(changes) > 0 || g.Form(old) != "" {
		t.Errorf("got the changes %v, and the form %q for an earlier state", changes, g.Form(old))
	}
}
