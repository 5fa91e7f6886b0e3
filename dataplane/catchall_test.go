package dataplane

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

const headName, partA, partB, partC = wire.CatchAll, wire.CatchAllPartPrefix + "a", wire.CatchAllPartPrefix + "b", wire.CatchAllPartPrefix + "c"

func TestSession_TheCatchAllChangesWholeOrNotAtAll(t *testing.T) {
	c := newTalk(t, ManifestAuto, emptyState(), false)
	var revision uint64
	push := func(all map[string][]string, hosts ...string) (*Update, string) {
		t.Helper()
		revision++
		c.receive(response(VirtualHostType, hosts...))
		if st := c.receive(manifestOf(1, revision, all)); !st.apply {
			t.Fatalf("nothing is applied: %+v", st)
		}
		u := c.s.update("g")
		var refused []string
		for _, ack := range c.s.done(u, refusingBad(u)) {
			for _, r := range ack.refused {
				refused = append(refused, r.Name)
			}
		}
		return u, strings.Join(refused, " ")
	}
	hosts := func(all ...string) map[string][]string { return map[string][]string{VirtualHostType: all} }
	first := []string{headName + "@1.1.h1", partA + "@1.1.old", partB + "@1.1.b1"}
	c.receive(response(ClusterType, "old@1.1.x"))
	push(map[string][]string{VirtualHostType: first, ClusterType: {"old@1.1.x"}}, first...)

	c.receive(response(ClusterType, "-old"))
	second := []string{headName + "@1.2.h2", partB + "@1.2.b2", partC + "@1.2.bad"}
	u, refused := push(hosts(second...), append(second, "-"+partA)...)
	want(t, "refused", refused, partC)
	want(t, "in service", names(c.s.applied, VirtualHostType), strings.Join(first, " "))
	refusal, _ := refusedOf(refusingBad(u))
	if removals := u.Removals(ClusterType, refusal); len(removals) > 0 {
		t.Errorf("%v is removed, to which a part in service refers", removals)
	}

	u, refused = push(hosts(append(second, "other@1.3.o")...), "other@1.3.o")
	want(t, "another host's update", changes(u), "VirtualHost+other=other@1.3.o")
	want(t, "refused with another host", refused, "")

	_, refused = push(hosts(headName+"@1.4.h4", partB+"@1.4.b4", partC+"@1.2.bad"), headName+"@1.4.h4", partB+"@1.4.b4", "-other")
	want(t, "refused again", refused, headName)
	want(t, "in service after another part's change", names(c.s.applied, VirtualHostType), strings.Join(first, " "))

	repaired := []string{headName + "@1.5.h5", partB + "@1.4.b4", partC + "@1.5.c5"}
	push(hosts(repaired...), repaired[0], repaired[2])
	want(t, "in service after the repair", names(c.s.applied, VirtualHostType), strings.Join(repaired, " "))
	if refusals := c.s.refusals(); len(refusals) > 0 {
		t.Errorf("still refused: %v", refusals)
	}
}

func TestState_Undivided(t *testing.T) {
	const start = "\x0a\x01n" // a name
	s := revisionOf(t, VirtualHostType, 1, 2, nil, "muster/other=o", partB+"=B", partA+"=A")
	head := &Resource{Name: headName, Version: "1.2.h", Body: &anypb.Any{Value: wire.SealHead([]byte(start), wire.Digest{1})}}
	s = s.with(VirtualHostType, []*Resource{head}, nil).undivided(DefaultTypes())
	if r, _ := s.Get(VirtualHostType, headName); string(r.Body.GetValue()) != start+"AB" || s.Len(VirtualHostType) != 2 || !s.whole(DefaultTypes()) {
		t.Errorf("the catch-all is %q, among %s", r.Body.GetValue(), names(s, VirtualHostType))
	}
}

// The previous release must refuse parts, and must not start from what was served before them.
func TestCache_PartsLeaveNoFileOfTheOldestFormat(t *testing.T) {
	d := newDisk(t)
	c, before := d.open("g", nil), emptyState()
	defer d.shut(c)
	for revision, step := range []struct {
		entry   string
		formats []string
	}{
		{headName + "=whole", []string{"1"}},
		{partA + "=part", []string{"2"}},
		{headName + "=whole", []string{"2", "1"}},
	} {
		after := revisionOf(t, VirtualHostType, 1, uint64(revision+1), nil, step.entry)
		if w := c.write(before, after, &Update{}); w.Err != nil || !w.Full {
			t.Fatalf("%+v", w)
		}
		before = after
		var formats []string
		bases, _ := filepath.Glob(filepath.Join(d.dir, "*.base"))
		for _, path := range bases {
			text, _ := os.ReadFile(path)
			_, rest, _ := strings.Cut(string(text), `"format":`)
			formats = append(formats, rest[:1])
		}
		if !slices.Equal(formats, step.formats) {
			t.Errorf("with %s, the formats are %v, want %v", step.entry, formats, step.formats)
		}
	}
}

func TestFallbackStore_PartsLeaveNoObjectOfTheOldestFormat(t *testing.T) {
	at := newShelf()
	store, own := testStore(t, at), &claim{}
	for revision, entry := range []string{headName + "=whole", headName + "=other", partA + "=part", partA + "=other"} {
		s := revisionOf(t, VirtualHostType, 1, uint64(revision+1), nil, entry)
		if _, err := store.write(t.Context(), "id-of-g", s, []string{VirtualHostType}, verdicts{}, own); err != nil {
			t.Fatal(err)
		}
	}
	kept, err := store.Snapshots(t.Context(), "id-of-g")
	if err != nil || len(kept) != 2 || kept[1].Revision != 3 {
		t.Errorf("%+v, %v; want the revisions 4 and 3", kept, err)
	}
}
