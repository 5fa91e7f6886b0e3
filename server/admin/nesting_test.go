package admin

import (
	"testing"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestCommit_RecordsWhetherAChildWasNested(t *testing.T) {
	const absent, none, nested, separate = "absent", "none", "parent:nested", "parent:separate"
	for name, c := range map[string]struct {
		stored, written string
		changed         bool
		writer          release.Number
		want            string
	}{
		"from a file":                   {absent, nested, true, release.Current, nested},
		"from a portal":                 {absent, none, true, release.Current, separate},
		"from APISIX's API":             {absent, "uris:single", true, release.Current, "uris:single " + separate},
		"from the previous CLI":         {absent, none, true, release.Previous, ""},
		"changed by the previous CLI":   {separate, none, true, release.Previous, ""},
		"edited":                        {nested, none, true, release.Current, nested},
		"moved to the top of a file":    {nested, separate, false, release.Current, separate},
		"moved into its parent":         {"uris:single " + separate, nested, false, release.Current, "uris:single " + nested},
		"unrecorded and unchanged":      {"", nested, false, release.Current, ""},
		"unrecorded and changed":        {"", nested, true, release.Current, nested},
		"unchanged, in the long forms":  {"uris:single " + separate, "", false, release.Current, separate},
		"unchanged, and without a form": {"uris:single " + separate, none, false, release.Current, "uris:single " + separate},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.group("g")
			h.commit(put(serviceOf("s", "10.0.0.1")))
			if c.stored != absent {
				first := put(routeOf("r", "s", "/a"))
				first.Form = &c.stored
				h.stored(&musterv1.CommitCommand{Changes: []*musterv1.Change{first}})
			}
			change := put(routeOf("r", "s", map[bool]string{false: "/a", true: "/b"}[c.changed]))
			if c.written != none {
				change.Form = &c.written
			}
			before := h.current().Revision()
			resp, err := h.svc.CommitForwarded(t.Context(), &musterv1.WriteRequest{
				AuthorRelease: uint32(c.writer), Write: &musterv1.WriteRequest_Commit{Commit: &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{change}}},
			})
			if err != nil || resp.GetStatus() != nil {
				t.Fatal(resp, err)
			}
			g := h.current()
			e, _ := g.View().Get(resource.KeyOf(change.GetPut()))
			if got := g.Form(e); got != c.want {
				t.Errorf("the form is %q, want %q", got, c.want)
			}
			if made, want := g.Revision() != before, c.changed || c.want != c.stored; made != want {
				t.Errorf("it made a revision: %v, want %v", made, want)
			}
		})
	}
}
