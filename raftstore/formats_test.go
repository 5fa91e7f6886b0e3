package raftstore

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// The fixture is never rewritten: every later version must read it.
func TestReadSnapshot_Format2(t *testing.T) {
	const path = "testdata/snapshots/format2.snap"
	if _, err := os.Stat(path); err != nil && *rewrite {
		s := state.New()
		for _, name := range []string{"create_group", "set_level"} {
			s, _ = s.Apply(examples()[name])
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
	g, _ := s.Group("prod")
	if raised, _ := g.RevisionInfo(1); g.View().Level() != level.Newest || raised.GetLevel() != 3 {
		t.Errorf("read %v with the revision %v", g.Meta(), raised)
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
