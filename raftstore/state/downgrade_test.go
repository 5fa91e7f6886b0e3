package state

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func plainHTTP(allow *bool) *musterv1.Change {
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Client: &musterv1.SslClient{AllowPlainHttp: allow}}}})
}

func widePriority(id string, priority int64) *musterv1.Change {
	r := route(id, "", "")
	r.GetRoute().WidePriority = priority
	return put(r)
}

func needsOf(s *State, above level.Level) string {
	var all []string
	for n := range s.Needs(above) {
		all = append(all, strings.Join(strings.Fields(fmt.Sprintf("%s %s %s r%d", n.Group, n.Object.GetId(), n.What, n.LastRevision)), " "))
	}
	return strings.Join(all, "; ")
}

func TestTrimmedFor_LeavesOutOnlyHistory(t *testing.T) {
	set, unset, other := commit("g", plainHTTP(new(true))), commit("g", plainHTTP(nil)), commit("g", put(consumer("ann")))
	limit := update(&musterv1.Group{Id: "g", HistoryLimit: 1})
	for name, c := range map[string]struct {
		commands []any
		// needs are those above level 4, and left those after trimming.
		needs, left     string
		omitted, oldest uint64
	}{
		"a level that was lowered": {commands: []any{setLevel(6), other, setLevel(4)}},
		"a deleted group":          {commands: []any{&musterv1.Group{Id: "h", Level: 6}, commit("h", plainHTTP(new(true))), &musterv1.DeleteGroupCommand{Id: "h", Force: true}}},
		"current needs": {
			[]any{set, setLevel(5)}, "g level 5 r0; g s client.allow_plain_http r0", "g level 5 r0; g s client.allow_plain_http r0", 0, 0,
		},
		"a removed field":            {[]any{set, setLevel(5), unset, setLevel(4)}, "g s client.allow_plain_http r2", "", 3, 3},
		"removed by the last change": {[]any{other, set, unset}, "g s client.allow_plain_http r2", "", 3, 3},
		"removed twice":              {[]any{set, unset, set, unset, other}, "g s client.allow_plain_http r3", "", 4, 4},
		"only before the history":    {[]any{set, unset, limit}, "g s client.allow_plain_http r1", "", 1, 2},
		"a deleted object": {
			[]any{setLevel(5), commit("g", widePriority("r", 1<<40)), commit("g", del("route/r")), setLevel(4)}, "g r priority r2", "", 3, 3,
		},
		"the stable side of a rollout": {
			[]any{set, starting(plainHTTP(nil)), other, limit}, "g s client.allow_plain_http r0", "g s client.allow_plain_http r0", 0, 0,
		},
		"removed by the last change of a rollout": {
			[]any{set, starting(put(service("a", ""))), unset}, "g s client.allow_plain_http r2", "g s client.allow_plain_http r2", 2, 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := do(t, do(t, New(), &musterv1.Group{Id: "g", Level: 4}), c.commands...)
			trimmed, omitted := s.TrimmedFor(level.Fourth)
			if got := needsOf(s, level.Fourth); got != c.needs {
				t.Errorf("needs %q, want %q", got, c.needs)
			}
			restored, err := RestoreEncoded(trimmed.Encoded())
			if err != nil {
				t.Fatal(err)
			}
			if got := needsOf(restored, level.Fourth); got != c.left || (restored.Level() == level.Fourth) != (got == "") {
				t.Errorf("level %s and needs %q after trimming, want %q", restored.Level(), got, c.left)
			}
			g := group(t, restored, "g")
			if (len(omitted) > 0) != (c.omitted > 0) || (c.omitted > 0 && (omitted[0].GetRevisions() != c.omitted || omitted[0].GetOldestRevision() != c.oldest || g.Oldest() != c.oldest)) {
				t.Errorf("omitted %v, oldest r%d; want %d revisions and r%d", omitted, g.Oldest(), c.omitted, c.oldest)
			}
			if got, want := describe(g.View()), describe(group(t, s, "g").View()); got != want {
				t.Errorf("restored %s, want %s", got, want)
			}
		})
	}
}

// The histories have gaps, from thinning, behind which an object can hide.
func TestTrimmedFor_KeepsExactlyTheRevisionsAfterTheLastNeed(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := do(t, New(), &musterv1.Group{Id: "g", Level: 4, HistoryLimit: 8})
		for i := range rapid.IntRange(1, 30).Draw(rt, "commits") {
			change := rapid.SampledFrom([]*musterv1.Change{plainHTTP(new(true)), plainHTTP(nil), put(service("a", fmt.Sprint(i))), put(service("b", fmt.Sprint(i)))}).Draw(rt, "change")
			s = do(t, s, commit("g", change))
		}
		s = do(t, s, commit("g", plainHTTP(nil)))
		trimmed, _ := s.TrimmedFor(level.Fourth)
		restored, err := RestoreEncoded(trimmed.Encoded())
		if err != nil || restored.Level() != level.Fourth {
			rt.Fatalf("the trimmed state is not of level 4: %v", err)
		}
		whole, needed := group(t, s, "g"), false
		for n := whole.Revision(); n > 0; n-- {
			v, known := whole.At(n)
			needed = needed || slices.ContainsFunc(slices.Collect(v.Entries()), func(e *Entry) bool { return level.OfOptOuts(e.Resource) > level.Fourth })
			if _, kept := group(t, restored, "g").At(n); kept != (known && !needed) {
				rt.Fatalf("r%d: kept %t, known %t, at or before a need %t", n, kept, known, needed)
			}
		}
		if needed != (s.Level() == level.Fifth) || s.CurrentLevel() != level.Fourth {
			rt.Fatalf("level %s, without history %s; the history has a need: %t", s.Level(), s.CurrentLevel(), needed)
		}
	})
}
