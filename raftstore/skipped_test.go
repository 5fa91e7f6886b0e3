package raftstore

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// after makes a commit the successor of a revision, as a leader does. The marks of the revisions are given too.
func after(revision, judgedOn, mark uint64, cmd *musterv1.Command) *musterv1.Command {
	c := cmd.GetCommit()
	c.ExpectedRevision, c.JudgedOn, c.Mark = &revision, &judgedOn, mark
	return cmd
}

func putObject(r *musterv1.Resource) *musterv1.Command {
	change := &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
	return &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{change}}}}
}

func setCharset() *musterv1.Command {
	return putObject(&musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{Charset: "off"}}})
}

// plainEntry returns the entry with which 0.5 wrote a commit, whatever its objects.
func plainEntry(t *testing.T, cmd *musterv1.Command) []byte {
	t.Helper()
	body, err := proto.Marshal(cmd)
	if err != nil {
		t.Fatal(err)
	}
	return sealEntry(codecVersion, flagRequired, typeCommit, body)
}

// replayed returns a state machine with the groups g and h, after some commits of 0.5.
func replayed(t *testing.T, commits ...*musterv1.Command) (*fsm, error) {
	t.Helper()
	f, _, halted := testFSM(t)
	logs := []*raft.Log{entry(t, 1, createGroup("g")), entry(t, 2, createGroup("h"))}
	for _, cmd := range commits {
		logs = append(logs, &raft.Log{Index: uint64(len(logs) + 1), Type: raft.LogCommand, Data: plainEntry(t, cmd)})
	}
	f.ApplyBatch(logs)
	return f, *halted
}

func TestFSM_AppliesWhatEarlierReleasesSkipped(t *testing.T) {
	owned := func() *musterv1.Command {
		return putObject(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "o", Labels: map[string]string{"muster/owner": "a"}}}})
	}
	for name, skipped := range map[string]func() *musterv1.Command{"charset": setCharset, "an owner": owned} {
		for _, c := range []struct {
			name     string
			later    *musterv1.Command
			revision uint64
			forks    bool
		}{
			{"0.5 wrote on", after(3, 13, 14, putService("g", "c", "")), 4, false},
			{"0.7 wrote to another group", after(0, 0, 21, putService("h", "c", "")), 3, false},
			{"a commit failed in both", after(2, 12, 14, putService("g", "c", "")), 3, false},
			{"0.7 wrote on without the entry", after(1, 11, 22, putService("g", "c", "")), 3, true},
		} {
			f, halted := replayed(t, after(0, 0, 11, putService("g", "a", "")), after(1, 11, 12, skipped()), after(2, 12, 13, putService("g", "b", "")), c.later)
			if g, _ := f.state.Load().Group("g"); g.Revision() != c.revision || errors.Is(halted, errForked) != c.forks {
				t.Errorf("%s, %s: at revision %d, halted with %v", name, c.name, g.Revision(), halted)
			}
			if c.forks && !strings.Contains(halted.Error(), `log entry 6, of group "g"`) {
				t.Errorf("the message does not say where: %v", halted)
			}
		}
	}
}

// A snapshot would hide a second history from the next start.
// For 0.7 the group is empty, so it needs no force.
func TestFSM_StopsAtTheDeletionOfAGroupWhoseWritesWereSkipped(t *testing.T) {
	f, _, halted := testFSM(t)
	deletion := &musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g"}}}
	f.ApplyBatch([]*raft.Log{
		entry(t, 1, createGroup("g")), {Index: 2, Type: raft.LogCommand, Data: plainEntry(t, after(0, 0, 11, setCharset()))}, entry(t, 3, deletion),
	})
	if !errors.Is(*halted, errForked) || !strings.Contains((*halted).Error(), `group "g"`) {
		t.Errorf("got %v", *halted)
	}
}

func TestFSM_KeepsTheLogWhileThePreviousReleaseCanAddToIt(t *testing.T) {
	f, _ := replayed(t, after(0, 0, 11, setCharset()))
	if _, err := f.Snapshot(); err == nil {
		t.Error("it took a snapshot")
	}
	f.Apply(entry(t, 9, examples()["upgrade"]))
	if _, err := f.Snapshot(); err != nil {
		t.Errorf("after an entry of this release: %v", err)
	}
}

func TestFSM_ReportsCommandsThatCannotBeApplied(t *testing.T) {
	f, _, _ := testFSM(t)
	f.Apply(&raft.Log{Index: 1, Type: raft.LogCommand, Data: sealEntry(codecVersion, 0, 99, nil)})
	for index := uint64(2); index < 20; index++ {
		f.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: sealEntry(codecVersion, flagRequired, typeCommit, []byte{0xff})})
	}
	if got := f.poisonedEntries(); !slices.Equal(got, []uint64{2, 3, 4, 5, 6, 7, 8, 9, 10, 11}) {
		t.Errorf("got %v", got)
	}
}

// besidePrevious returns a store whose other servers run the previous release until upgraded is set.
func besidePrevious(t *testing.T) (s *Store, upgraded *atomic.Bool) {
	t.Helper()
	upgraded = new(atomic.Bool)
	s, _ = start(t, Config{DataDir: t.TempDir(), Bootstrap: true, CheckServers: func(_ context.Context, need release.Number) error {
		if need > release.Previous && !upgraded.Load() {
			return errors.New("server b is older")
		}
		return nil
	}})
	mustApply(t, s, createGroup("g"))
	return s, upgraded
}

func TestApply_RefusesAGroupThatThePreviousReleaseHasDifferently(t *testing.T) {
	parallel(t)
	s, upgraded := besidePrevious(t)
	mustApply(t, s, createGroup("h"))
	if _, err := s.propose(testCtx(t), plainEntry(t, after(0, 0, 11, setCharset()))); err != nil {
		t.Fatal(err)
	}
	mustApply(t, s, putService("h", "a", ""))
	if _, err := s.Apply(testCtx(t), putService("g", "a", "")); !errors.Is(err, ErrRefused) {
		t.Errorf("a write that 0.7 would drop: %v", err)
	}
	upgraded.Store(true)
	mustApply(t, s, putService("g", "a", ""))
}

func TestApply_SomethingNewNeedsAllServersAndEndsTheWayBack(t *testing.T) {
	parallel(t)
	s, upgraded := besidePrevious(t)
	before := saveBackup(t, s).Bytes()
	mark := examples()["upgrade"]
	if _, err := s.Apply(testCtx(t), mark); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "commit.upgraded_to needs release 0.8 on every server: server b") {
		t.Fatalf("beside an older server: %v", err)
	}
	if result := mustApply(t, s, putService("g", "a", "")); result.EndsWayBack || savedFormat(s.State()) != 6 {
		t.Errorf("an ordinary write gives format %d", savedFormat(s.State()))
	}
	upgraded.Store(true)
	if first, second := mustApply(t, s, mark), mustApply(t, s, mark); !first.EndsWayBack || second.EndsWayBack || savedFormat(s.State()) != 7 {
		t.Errorf("the marks return %v and %v, and give format %d", first, second, savedFormat(s.State()))
	}

	other, _ := besidePrevious(t)
	if _, _, err := other.RestoreSnapshot(testCtx(t), saveBackup(t, s), 0); !errors.Is(err, ErrRefused) {
		t.Errorf("restoring format 7 beside an older server: %v", err)
	}
	if info, _, err := s.RestoreSnapshot(testCtx(t), bytes.NewReader(before), 0); err != nil || info.Release != release.Current {
		t.Errorf("the log still needs this release, but the restore returns %s, %v", info.Release, err)
	}
}

func TestRestoreSnapshot_KeepsTheAuditRecordsOfBothClusters(t *testing.T) {
	parallel(t)
	record := func(id string) *Store {
		s, _ := one(t, t.TempDir())
		mustApply(t, s, &musterv1.Command{Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Id: []byte(id)}}})
		return s
	}
	backup, s := saveBackup(t, record("old")).Bytes(), record("new")
	ids := func(st *state.State) (all []string) {
		for b := range st.Audit() {
			all = append(all, string(b.GetId()))
		}
		return all
	}
	for range 2 {
		if _, _, err := s.RestoreSnapshot(testCtx(t), bytes.NewReader(backup), 0); err != nil || !slices.Equal(ids(s.State()), []string{"new", "old"}) {
			t.Errorf("the batches are %q: %v", ids(s.State()), err)
		}
	}
}
