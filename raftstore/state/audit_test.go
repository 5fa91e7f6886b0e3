package state

import (
	"bytes"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func auditAt(at time.Time, id string, size int) *musterv1.Command {
	return &musterv1.Command{Author: "srv-1", Time: timestamppb.New(at), Command: &musterv1.Command_AddAudit{
		AddAudit: &musterv1.AuditBatch{Id: []byte(id), Records: bytes.Repeat([]byte{1}, size)},
	}}
}

// auditIDs returns the ids of the batches, the newest first, and checks their positions.
func auditIDs(t *testing.T, s *State) (ids string) {
	t.Helper()
	last := uint64(1 << 63)
	for b := range s.Audit() {
		if b.GetPosition() >= last {
			t.Errorf("position %d comes before %d", last, b.GetPosition())
		}
		last = b.GetPosition()
		ids += string(b.GetId())
	}
	return ids
}

func TestState_AuditIsBounded(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	third := MaxAuditBytes/3 - batchOverhead
	for _, c := range []struct {
		name string
		add  []*musterv1.Command
		want string
	}{
		{"the newest come first", []*musterv1.Command{auditAt(start, "a", 1), auditAt(start, "b", 1), auditAt(start.Add(-time.Hour), "c", 1)}, "cba"},
		{"a repeated batch counts once", []*musterv1.Command{auditAt(start, "a", 1), auditAt(start, "b", 1), auditAt(start, "a", 1)}, "ba"},
		{"three fit", []*musterv1.Command{auditAt(start, "a", third), auditAt(start, "b", third), auditAt(start, "c", third)}, "cba"},
		{"the oldest goes by size", []*musterv1.Command{auditAt(start, "a", third), auditAt(start, "b", third), auditAt(start, "c", third), auditAt(start, "d", 9)}, "dcb"},
		{"the oldest goes by age", []*musterv1.Command{auditAt(start, "a", 1), auditAt(start.Add(time.Hour), "b", 1), auditAt(start.Add(MaxAuditAge+time.Minute), "c", 1)}, "cb"},
		{"without a time", []*musterv1.Command{{Command: auditAt(start, "a", 1).GetCommand()}}, "a"},
	} {
		s := New()
		for _, cmd := range c.add {
			s, _ = s.Apply(cmd)
		}
		if got := auditIDs(t, s); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestState_AuditInSnapshotsAndRestores(t *testing.T) {
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	old, _ := New().Apply(auditAt(at, "a", 1))
	s, _ := old.Apply(auditAt(at, "b", 1))
	restored, err := RestoreEncoded(s.Encoded())
	if err != nil {
		t.Fatal(err)
	}
	if got := auditIDs(t, restored); got != "ba" || restored.audit.bytes != s.audit.bytes {
		t.Errorf("after a restore: %q, %d bytes", got, restored.audit.bytes)
	}
	if a, _ := New().Checksum(); true {
		if b, _ := s.Checksum(); a != b {
			t.Error("audit records count in the checksum, though a server of an older version skips them")
		}
	}
	// A backup does not take back what was recorded since; a new cluster takes over its records.
	if got := auditIDs(t, old.WithAuditOf(s)) + auditIDs(t, old.WithAuditOf(New())); got != "baa" {
		t.Errorf("restored backups have %q", got)
	}
	// Another cluster has records of its own, here one at the same time.
	other := do(t, New(), auditAt(at, "x", 1), auditAt(at.Add(time.Hour), "y", 1))
	if merged := s.WithAuditOf(other); auditIDs(t, merged) != "ybax" || auditIDs(t, s.WithAuditOf(merged)) != "ybax" || merged.audit.bytes != 2*s.audit.bytes {
		t.Errorf("restored into another cluster: %q", auditIDs(t, merged))
	}
}
