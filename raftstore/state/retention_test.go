package state

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func upstream(desc string, node int) *musterv1.Change {
	u := &musterv1.Upstream{Id: "u", Desc: desc, Nodes: []*musterv1.Node{{Host: "pod" + itoa(node)}}}
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}})
}

func by(author string, second int, c *musterv1.CommitCommand) *musterv1.Command {
	cmd := command(c)
	cmd.Author, cmd.Time = author, at(int64(second))
	return cmd
}

func keptRevisions(g *Group) string {
	var kept []string
	for r := range g.Revisions() {
		kept = append(kept, fmt.Sprint(r.GetRevision()))
	}
	slices.Reverse(kept)
	return strings.Join(kept, " ")
}

func TestHistory_WhichRevisionsAreDropped(t *testing.T) {
	const hour = 3600
	edit := func(i int) *musterv1.Change { return put(service("a", itoa(i))) }
	for _, c := range []struct {
		name  string
		level uint32
		pause int // in seconds, between the revisions from 4 on
		next  func(i int) *musterv1.Change
		want  string
	}{
		{"a burst", 4, 1, edit, "1 2 3 96 97 98 99 100"},
		{"endpoints", 4, hour, func(i int) *musterv1.Change { return upstream("", i) }, "1 2 3 96 97 98 99 100"},
		{"an edit among endpoints", 4, 1, func(i int) *musterv1.Change {
			if i == 50 {
				return edit(i)
			}
			return upstream("", i)
		}, "2 3 50 96 97 98 99 100"},
		{"separate edits", 4, hour, edit, "93 94 95 96 97 98 99 100"},
		{"endpoints with another field", 4, hour, func(i int) *musterv1.Change { return upstream(itoa(i), i) }, "93 94 95 96 97 98 99 100"},
		{"a burst at level 2", 2, 1, edit, "93 94 95 96 97 98 99 100"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: 8, Level: c.level},
				by("ann", 1, commit("g", upstream("", 0))), by("bob", 2, commit("g", edit(2))), by("ann", 3, commit("g", edit(3))))
			for i := 4; i <= 100; i++ {
				s = do(t, s, by("robot", i*c.pause, commit("g", c.next(i))))
			}
			if got := keptRevisions(group(t, s, "g")); got != c.want {
				t.Fatalf("kept %s, want %s", got, c.want)
			}
			if !strings.HasPrefix(c.want, "1 ") {
				return
			}
			err := fails(t, s, &musterv1.CommitCommand{Group: "g", RollbackTo: 20})
			if want := "revision 20 of group \"g\" is no longer retained; `muster history` lists those that are"; err.Error() != want {
				t.Errorf("rollback into a gap: %v", err)
			}
			s = do(t, s, &musterv1.CommitCommand{Group: "g", RollbackTo: 3})
			if got := descAt(t, group(t, s, "g"), 101); got != "3" {
				t.Errorf("after the rollback the service is that of revision %s", got)
			}
		})
	}
}

func TestHistory_EndpointsOfSeveralAuthors(t *testing.T) {
	for _, c := range []struct {
		name    string
		authors []string // take turns from revision 4 on
		want    string
	}{
		{"the revision before a run stays", []string{"robot"}, "1 2 3 96 97 98 99 100"},
		{"alternating authors displace nothing", []string{"one", "two"}, "1 2 95 96 97 98 99 100"},
		{"nor do short runs", []string{"one", "one", "two", "two"}, "1 2 95 96 97 98 99 100"},
	} {
		s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: 8, Level: 4},
			by("ann", 1, commit("g", upstream("", 0))), by("bob", 2, commit("g", put(service("a", "")))), by("ann", 3, commit("g", upstream("", 3))))
		for i := 4; i <= 100; i++ {
			s = do(t, s, by(c.authors[i%len(c.authors)], i, commit("g", upstream("", i))))
		}
		if got := keptRevisions(group(t, s, "g")); got != c.want {
			t.Errorf("%s: kept %s, want %s", c.name, got, c.want)
		}
	}
}

// A controller mixes edits with changes of endpoints.
func TestHistory_MixedBurstKeepsTheRevisionBeforeIt(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		limit, earlier := rapid.Uint32Range(5, 12).Draw(r, "limit"), rapid.IntRange(1, 15).Draw(r, "earlier")
		s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: limit, Level: 4})
		for i := 1; i <= earlier; i++ {
			s = do(t, s, by("ann", i*3600, commit("g", upstream(itoa(i), 0))))
		}
		for i := 1; i <= 40; i++ {
			change := upstream(itoa(earlier), i)
			if rapid.Bool().Draw(r, "edit") {
				change = put(service("a", itoa(i)))
			}
			s = do(t, s, by("robot", earlier*3600+i, commit("g", change)))
		}
		g := group(t, s, "g")
		if _, kept := g.RevisionInfo(uint64(earlier)); !kept {
			r.Fatalf("kept %s, without revision %d", keptRevisions(g), earlier)
		}
	})
}

func TestChecksum_CoversTheHistoryBeforeAGap(t *testing.T) {
	var sums [2][32]byte
	for n, author := range []string{"ann", "bob"} {
		s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: 8, Level: 4}, by(author, 1, commit("g", upstream("", 0))))
		for i := 2; i <= 20; i++ {
			s = do(t, s, by("robot", i, commit("g", upstream("", i))))
		}
		sums[n], _ = s.Checksum()
	}
	if sums[0] == sums[1] {
		t.Error("histories whose first revisions differ have the same checksum")
	}
}

// describe prints all that data planes and clients can see of a view.
func describe(v View) string {
	var b strings.Builder
	for e := range v.Entries() {
		fmt.Fprintln(&b, e.Key, fingerprint(e.Resource), e.Revision, e.Created, e.Author)
	}
	return b.String()
}

// One server never restarts; the other packs its history and restarts from snapshots.
func TestHistory_GapsAreTheSameOnEveryServer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		steady, _ := New().Apply(command(&musterv1.Group{Id: "g", Level: 4, HistoryLimit: rapid.Uint32Range(1, 9).Draw(t, "limit")}))
		restarted, seconds, was := steady, 0, map[uint64]string{}
		for i := range 40 {
			seconds += rapid.SampledFrom([]int{1, 1, 1, 600}).Draw(t, "pause")
			cmd := by(rapid.SampledFrom([]string{"robot", "robot", "robot", "ann"}).Draw(t, "author"), seconds, commit("g", drawChange(t)))
			switch rapid.IntRange(0, 40).Draw(t, "kind") {
			case 1, 2, 3, 4, 5, 6, 7, 8:
				cmd.GetCommit().Changes = []*musterv1.Change{upstream("", i)}
			case 39:
				cmd.GetCommit().Level = rapid.Uint32Range(2, 4).Draw(t, "level")
			case 40:
				cmd = update(&musterv1.Group{Id: "g", HistoryLimit: rapid.Uint32Range(1, 9).Draw(t, "new limit")})
			}
			steady, _ = steady.Apply(cmd)
			restarted, _ = packed(restarted).Apply(cmd)
			if !bytes.Equal(encoded(t, steady), encoded(t, restarted)) {
				t.Fatal("the snapshots differ")
			}
			var err error
			if restarted, err = RestoreEncoded(restarted.Encoded()); err != nil {
				t.Fatal(err)
			}
			g, _ := steady.Group("g")
			was[g.Revision()] = describe(g.View())
		}
		for _, s := range []*State{steady, restarted, packed(restarted)} {
			g, _ := s.Group("g")
			checkRevisions(t, g, was)
		}
	})
}

// checkRevisions checks that each kept revision, and the one before it, has the content that it had.
func checkRevisions(t *rapid.T, g *Group, was map[uint64]string) {
	for r := range g.Revisions() {
		for _, n := range []uint64{r.GetRevision() - 1, r.GetRevision()} {
			v, ok := g.At(n)
			if !ok || describe(v) != was[n] {
				t.Fatalf("revision %d of %s (kept: %t) is\n%s\nand was\n%s", n, keptRevisions(g), ok, describe(v), was[n])
			}
			changes, _ := g.Changes(g.Revision(), n)
			tx := g.View().txn()
			for _, c := range changes {
				tx.remove(c.Key)
				if c.After != nil {
					tx.set(c.After)
				}
			}
			if got := describe(tx.commit()); got != was[n] {
				t.Fatalf("the changes back to revision %d give\n%s\nwant\n%s", n, got, was[n])
			}
		}
	}
}

func TestHistory_RevisionsOfSecretsGoFirst(t *testing.T) {
	const ref = "$env://CERT"
	ssl := put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Cert: ref}}})
	for l, want := range map[uint32]string{5: "93 94 95 96 97 98 99 100", 6: "1 15 30 45 60 75 90 100"} {
		first := commit("g", ssl)
		first.Secrets = map[string]string{ref: "1"}
		s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: 8, Level: l}, by("ann", 1, first))
		for i := 2; i <= 100; i++ {
			next := by("muster", i*3600, &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{ref: itoa(i)}})
			if i%15 == 0 {
				next = by("ann", i*3600, commit("g", put(service("a", itoa(i)))))
			}
			var err error
			if s, err = Restore(do(t, s, next).Snapshot()); err != nil {
				t.Fatal(err)
			}
		}
		if got := keptRevisions(group(t, s, "g")); got != want {
			t.Errorf("level %d kept %s, want %s", l, got, want)
		}
	}
}

func TestHistory_TheOldestRevisionGoesIfItIsOfSecrets(t *testing.T) {
	h := history{records: []*record{{secrets: true}, {}, {endpoints: true}, {}, {}, {}, {}, {}}}
	if got := h.thinned(GroupLevel); len(got.records) != len(h.records) {
		t.Error("a user's revision was dropped")
	}
}

func TestOnlyEndpoints_ExcludesQueriesToRegistries(t *testing.T) {
	following := func(service string) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: "u", DiscoveryType: "consul", ServiceName: service}}}
	}
	for _, before := range []*musterv1.Resource{following("old"), upstream("", 1).GetPut()} {
		if onlyEndpoints(&musterv1.Revision{Changes: []*musterv1.ResourceChange{{Before: before, After: following("new")}}}) {
			t.Errorf("the change from %v would be dropped early", before)
		}
	}
}
