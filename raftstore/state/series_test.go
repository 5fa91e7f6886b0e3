package state

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// One author makes revisions 1 to 4 and, without a pause, the series.
func TestHistory_KeepsTheRevisionBeforeASeries(t *testing.T) {
	edit := func(i int) *musterv1.Change { return put(service("a", itoa(i))) }
	for _, c := range []struct {
		name    string
		change  func(i int) *musterv1.Change
		authors []string // take turns
	}{
		{"edits", edit, []string{"robot"}},
		{"endpoints", func(i int) *musterv1.Change { return upstream("", i) }, []string{"robot"}},
		{"two series at once", edit, []string{"robot", "other"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: 10, Level: 4})
			for i := 1; i <= 100; i++ {
				cmd, author := commit("g", c.change(i)), "robot"
				if i > 4 {
					turn := (i - 5) % len(c.authors)
					cmd.SeriesBase, author = uint64(4+turn), c.authors[turn]
				}
				var err error
				if s, err = RestoreEncoded(do(t, s, by(author, i, cmd)).Encoded()); err != nil {
					t.Fatal(err)
				}
			}
			if _, kept := group(t, s, "g").RevisionInfo(4); !kept {
				t.Fatalf("kept %s, without 4", keptRevisions(group(t, s, "g")))
			}
			do(t, s, &musterv1.CommitCommand{Group: "g", RollbackTo: 4})
		})
	}
}
