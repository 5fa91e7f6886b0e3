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

	"github.com/musterhq/muster/internal/release"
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
			s, _ = s.Needing(releaseOfType(commandType(cmd))).Apply(cmd)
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

func TestReadSnapshot_EachFormat(t *testing.T) {
	for _, c := range []struct {
		file, raise string
		level       uint32
		needs       release.Number
		saved       uint32
	}{
		{"format2.snap", "set_level", 3, 7, 6},
		{"format3.snap", "set_level4", 4, 7, 6},
		{"format4.snap", "set_level5", 5, 7, 6},
		{"format5.snap", "set_level6", 6, 7, 6},
		{"format6.snap", "set_level7", 7, 7, 6},
		{"format7.snap", "upgrade", 7, 8, 7},
	} {
		s := fixtureState(t, c.file, examples()["create_group"], examples()[c.raise])
		g, _ := s.Group("prod")
		if raised, _ := g.RevisionInfo(1); g.Level() != c.level || raised.GetLevel() != c.level || (g.Meta().GetUpgradedTo() == 8) != (c.needs == 8) {
			t.Errorf("%s: read %v with the revision %v", c.file, g.Meta(), raised)
		}
		if s.Release() != c.needs || savedFormat(s) != c.saved {
			t.Errorf("%s needs %s, and is saved in format %d", c.file, s.Release(), savedFormat(s))
		}
	}
}

func TestReadSnapshot_Template(t *testing.T) {
	s := fixtureState(t, "template.snap", examples()["create_template"], examples()["create_from_template"])
	if g, _ := s.Group("g"); len(s.Templates()) != 1 || g.Revision() != 1 || !g.View().HasOwned() {
		t.Errorf("read %d templates and %v", len(s.Templates()), g.Meta())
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
	if node(g) != "10.0.0.2" || node(g.Stable()) != "10.0.0.1" {
		t.Errorf("the candidate has %s and the stable side %s", node(g), node(g.Stable()))
	}
	s, result := s.Apply(all["abort_rollout"])
	if g, _ = s.Group("prod"); result.Err != nil || node(g) != "10.0.0.1" {
		t.Errorf("after the abort the group has %s: %v", node(g), result.Err)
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
