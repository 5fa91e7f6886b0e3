package state

import (
	"bytes"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestRevisions_KeepTheNamesThatObjectsHad(t *testing.T) {
	id := resource.GeneratedID("first")
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
	called := func(name string) *musterv1.Change {
		r := service(id, "")
		r.GetService().Name = name
		return put(r)
	}
	s := do(t, New(), &musterv1.Group{Id: "g", HistoryLimit: 3}, commit("g", called("first")), commit("g", del(key.String())),
		commit("g", called("second")), commit("g", called("renamed")))
	want := []string{"service/renamed", "service/second", "service/first"} // the oldest is a deletion
	for how, s := range map[string]*State{"as committed": s, "packed": packed(s), "from a snapshot": reloaded(t, s)} {
		var got []string
		for r := range group(t, s, "g").Revisions() {
			got = append(got, display.Title(group(t, s, "g").ChangeOf(r.GetRevision(), key).GetKey()))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", how, got, want)
		}
	}

	deletion := command(commit("g", del(key.String())))
	deletion.RequestId = "remembered"
	s = do(t, s, deletion)
	if got := group(t, s, "g").DisplayName(key); got != "renamed" {
		t.Errorf("the deleted object is called %q", got)
	}
	// Servers that know no names must reach the same state.
	if field := []byte("\x92\x03\x07renamed"); bytes.Contains(encoded(t, s), field) {
		t.Error("the snapshot has a display name")
	}
}
