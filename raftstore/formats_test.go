package raftstore

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// fixtureState reads a snapshot under testdata. A missing one is made from the commands, and then never
// rewritten: every later version must read it.
func fixtureState(t *testing.T, name string, commands ...*musterv1.Command) *state.State {
	t.Helper()
	path := "testdata/snapshots/" + name
	if _, err := os.Stat(path); err != nil && *rewrite {
		s := state.New()
		for _, cmd := range commands {
			s, _ = s.Apply(cmd)
		}
		var file bytes.Buffer
		if err := errors.Join(writeSnapshot(&file, s), os.WriteFile(path, file.Bytes(), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	s, err := readSnapshot(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestReadSnapshot_Format2(t *testing.T) {
	g, _ := fixtureState(t, "format2.snap", examples()["create_group"], examples()["set_level"]).Group("prod")
	if raised, _ := g.RevisionInfo(1); g.View().Level() != level.Third || raised.GetLevel() != 3 {
		t.Errorf("read %v with the revision %v", g.Meta(), raised)
	}
}

func TestReadSnapshot_Format3(t *testing.T) {
	g, _ := fixtureState(t, "format3.snap", examples()["create_group"], examples()["set_level4"]).Group("prod")
	if raised, _ := g.RevisionInfo(1); g.View().Level() != level.Fourth || raised.GetLevel() != 4 {
		t.Errorf("read %v with the revision %v", g.Meta(), raised)
	}
}

func TestReadSnapshot_Format4(t *testing.T) {
	s := fixtureState(t, "format4.snap", examples()["create_group"], examples()["set_level5"])
	g, _ := s.Group("prod")
	if raised, _ := g.RevisionInfo(1); g.View().Level() != level.Fifth || raised.GetLevel() != 5 {
		t.Errorf("read %v with the revision %v", g.Meta(), raised)
	}
	lowered, _ := s.Apply(examples()["set_level4"])
	if savedFormat(s) != 4 || savedFormat(lowered) != 3 {
		t.Errorf("saved in format %d, and at level 4 in format %d", savedFormat(s), savedFormat(lowered))
	}
}

func TestReadSnapshot_Format5(t *testing.T) {
	s := fixtureState(t, "format5.snap", examples()["create_group"], examples()["set_level6"])
	g, _ := s.Group("prod")
	if raised, _ := g.RevisionInfo(1); g.View().Level() != level.Sixth || raised.GetLevel() != 6 {
		t.Errorf("read %v with the revision %v", g.Meta(), raised)
	}
	lowered, _ := s.Apply(examples()["set_level5"])
	if savedFormat(s) != 5 || savedFormat(lowered) != 4 {
		t.Errorf("saved in format %d, and at level 5 in format %d", savedFormat(s), savedFormat(lowered))
	}
}

func TestReadSnapshot_Format6(t *testing.T) {
	s := fixtureState(t, "format6.snap", examples()["create_group"], examples()["set_level7"])
	g, _ := s.Group("prod")
	if raised, _ := g.RevisionInfo(1); g.View().Level() != level.Seventh || raised.GetLevel() != 7 {
		t.Errorf("read %v with the revision %v", g.Meta(), raised)
	}
	lowered, _ := s.Apply(examples()["set_level6"])
	if savedFormat(s) != 6 || savedFormat(lowered) != 5 {
		t.Errorf("saved in format %d, and at level 6 in format %d", savedFormat(s), savedFormat(lowered))
	}
}

func TestReadSnapshot_Template(t *testing.T) {
	s := fixtureState(t, "template.snap", examples()["create_template"], examples()["create_from_template"])
	if g, _ := s.Group("g"); len(s.Templates()) != 1 || g.Revision() != 1 || !g.View().HasOwned() {
		t.Errorf("read %d templates and %v", len(s.Templates()), g.Meta())
	}
	if empty, _ := state.New().Apply(examples()["create_template"]); savedFormat(empty) != 5 {
		t.Errorf("an empty template is saved in format %d", savedFormat(empty))
	}
}

func savedFormat(s *state.State) uint32 {
	for r, err := range s.Snapshot() {
		if err != nil {
			break
		}
		return r.GetHeader().GetFormat()
	}
	return 0
}

func TestReadSnapshot_Forms(t *testing.T) {
	all := examples()
	written := all["commit_shared"]
	written.GetCommit().Changes = written.GetCommit().GetChanges()[:1]
	written.GetCommit().GetChanges()[0].Form = new("nodes:map")
	g, _ := fixtureState(t, "forms.snap", all["create_group"], all["set_level5"], written).Group("prod")
	if e, _ := g.View().Get(resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: "u"}); g.Form(e) != "nodes:map" {
		t.Errorf("read the form %q", g.Form(e))
	}
}

func TestReadSnapshot_RunningRollout(t *testing.T) {
	all := examples()
	stable := all["commit_shared"]
	stable.GetCommit().Changes = stable.GetCommit().GetChanges()[:1]
	s := fixtureState(t, "rollout.snap", all["create_group"], stable, all["start_rollout"])
	node := func(g *state.Group) string {
		e, _ := g.View().Get(resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: "u"})
		return e.Resource.GetUpstream().GetNodes()[0].GetHost()
	}
	g, _ := s.Group("prod")
	r, start := g.Rollout(), all["start_rollout"].GetCommit().GetRollout()
	if r.GetId() != 2 || !slices.Equal(r.GetCohort(), start.GetCohort()) || !proto.Equal(r.GetPlan(), start.GetPlan()) {
		t.Fatalf("read the rollout %v", r)
	}
	if node(g) != "10.0.0.2" || node(g.Stable()) != "10.0.0.1" || s.Level() != level.Fourth {
		t.Errorf("the candidate has %s and the stable side %s, at level %s", node(g), node(g.Stable()), s.Level())
	}
	s, result := s.Apply(all["abort_rollout"])
	if g, _ = s.Group("prod"); result.Err != nil || node(g) != "10.0.0.1" || s.Level() != level.Oldest {
		t.Errorf("after the abort the group has %s, at level %s: %v", node(g), s.Level(), result.Err)
	}
}

// A follower that cannot read its leader's snapshot stops and names the cause.
func TestFSM_StopsAtASnapshotOfANewerVersion(t *testing.T) {
	header, _ := proto.Marshal(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Header{Header: &musterv1.SnapshotHeader{Format: 99, Epoch: 1}}})
	file := append(append([]byte(snapshotMagic), byte(len(header))), header...)
	var halted error
	f := newFSM(slog.New(slog.DiscardHandler), func() {}, func(err error) { halted = err })
	if err := f.Restore(io.NopCloser(bytes.NewReader(file))); !errors.Is(halted, state.ErrNewer) || errors.Is(err, ErrCorrupt) {
		t.Errorf("halted with %v, returned %v", halted, err)
	}
}
