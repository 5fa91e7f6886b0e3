package state

import (
	"errors"
	"iter"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func setLevel(l uint32) *musterv1.CommitCommand { return &musterv1.CommitCommand{Group: "g", Level: l} }

func withPlugin(name string) *musterv1.Change {
	r := service("s", "")
	r.GetService().Plugins = map[string]*structpb.Struct{name: {}}
	return put(r)
}

func TestCommit_LevelIsARevision(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"}, commit("g", put(service("s", ""))))
	for _, step := range []struct {
		command  *musterv1.CommitCommand
		level    level.Level
		revision uint64
	}{
		{setLevel(2), 2, 1},
		{setLevel(3), 3, 2},
		{setLevel(3), 3, 2},
		{commit("g", put(service("t", ""))), 3, 3},
		{&musterv1.CommitCommand{Group: "g", RollbackTo: 1}, 3, 4},
		{setLevel(2), 2, 5},
	} {
		s = do(t, s, step.command)
		restored, err := RestoreEncoded(s.Encoded())
		if err != nil {
			t.Fatal(err)
		}
		for _, g := range []*Group{group(t, s, "g"), group(t, restored, "g")} {
			if g.View().Level() != step.level || g.Revision() != step.revision {
				t.Fatalf("after %v: level %s at r%d, want level %s at r%d", step.command, g.View().Level(), g.Revision(), step.level, step.revision)
			}
		}
	}
	for _, command := range []any{setLevel(1), setLevel(uint32(level.Newest) + 1), &musterv1.Group{Id: "h", Level: uint32(level.Newest) + 1}} {
		if err := fails(t, s, command); !errors.Is(err, ErrInvalid) {
			t.Errorf("%v: %v", command, err)
		}
	}
}

// marks returns the format of a snapshot, and whether it has a record at which level 1 stops.
func marks(t *testing.T, records iter.Seq2[[]byte, error]) (format uint32, fenced bool) {
	t.Helper()
	for data, err := range records {
		var r musterv1.SnapshotRecord
		if err := errors.Join(err, proto.Unmarshal(data, &r)); err != nil {
			t.Fatal(err)
		}
		format, fenced = max(format, r.GetHeader().GetFormat()), fenced || r.GetRevocations() != nil
	}
	return format, fenced
}

func TestSnapshot_IsMarkedWithTheLevelOfItsContent(t *testing.T) {
	quota := &musterv1.Command{Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "g", Quota: &musterv1.Quota{Objects: proto.Uint64(5)}}}}
	for name, c := range map[string]struct {
		commands []any
		level    level.Level
		format   uint32
	}{
		"a plugin of level 1":     {[]any{commit("g", withPlugin("cors"))}, 1, 1},
		"a plugin of level 2":     {[]any{commit("g", withPlugin("jwt-auth"))}, 2, 1},
		"the same in the history": {[]any{commit("g", withPlugin("jwt-auth")), commit("g", del("service/s"))}, 2, 1},
		"a quota":                 {[]any{quota}, 2, 1},
		"a raised level":          {[]any{setLevel(3)}, 3, 2},
		"a new group of level 3":  {[]any{&musterv1.Group{Id: "h", Level: 3}}, 3, 2},
		"level 4":                 {[]any{setLevel(4)}, 4, 3},
		"level 4 lowered to 3":    {[]any{setLevel(4), setLevel(3)}, 3, 2},
		"a level lowered again":   {[]any{setLevel(3), commit("g", withPlugin("jwt-auth")), setLevel(2)}, 2, 1},
	} {
		s := do(t, do(t, New(), &musterv1.Group{Id: "g"}), c.commands...)
		if format, fenced := marks(t, s.Encoded()); s.Level() != c.level || format != c.format || fenced != (c.level == 2) {
			t.Errorf("%s: level %s, format %d, fenced %t; want level %s, format %d", name, s.Level(), format, fenced, c.level, c.format)
		}
		// An older command line can save it, and the marks change nothing but the levels of groups.
		if format, fenced := marks(t, s.EncodedFor(level.First)); format != 1 || fenced {
			t.Errorf("%s: an older command line gets format %d, fenced %t", name, format, fenced)
		}
		for _, reader := range []level.Level{level.First, level.Oldest, level.Third, level.Newest} {
			restored, err := RestoreEncoded(s.EncodedFor(reader))
			if err != nil {
				t.Fatal(err)
			}
			want, _ := s.Checksum()
			got, _ := restored.Checksum()
			if lowered := reader < level.Third && c.level >= level.Third; (got != want) != lowered || (restored.Level() < c.level) != lowered {
				t.Errorf("%s: saved by level %s, restored at level %s", name, reader, restored.Level())
			}
		}
	}
}

func TestSnapshot_NeedsTheLevelOfAFieldSetAhead(t *testing.T) {
	ssl := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Client: &musterv1.SslClient{AllowPlainHttp: new(true)}}}}
	s := do(t, New(), &musterv1.Group{Id: "g", Level: 4})
	for _, change := range []*musterv1.Change{{Action: &musterv1.Change_Put{Put: ssl}}, del("ssl/s")} {
		if s = do(t, s, commit("g", change)); !s.Level().Has(level.RefusedPlainHTTP) {
			t.Errorf("level %s after %v", s.Level(), change)
		}
	}
}

func TestRestore_DistinguishesNewerFromDamaged(t *testing.T) {
	header := func(format uint32) []byte {
		data, _ := proto.Marshal(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Header{Header: &musterv1.SnapshotHeader{Format: format, Epoch: 1}}})
		return data
	}
	unknown := protowire.AppendBytes(protowire.AppendTag(nil, 999, protowire.BytesType), []byte("x"))
	for name, c := range map[string]struct {
		records       [][]byte
		intact, newer bool
	}{
		"a later format":                      {[][]byte{header(level.Newest.Release().Format + 1)}, true, true},
		"an unknown record":                   {[][]byte{header(1), unknown, unknown}, true, true},
		"an unknown record, a wrong checksum": {[][]byte{header(1), unknown}, false, false},
		"a record that does not decode":       {[][]byte{header(1), {0xff}}, true, false},
	} {
		sum := newChecksum()
		for _, r := range c.records {
			sum.add(r)
		}
		if !c.intact {
			sum.hash.Write([]byte{0})
		}
		trailer, _ := proto.Marshal(sum.trailer())
		_, err := RestoreEncoded(func(yield func([]byte, error) bool) {
			for _, r := range append(c.records, trailer) {
				if !yield(r, nil) {
					return
				}
			}
		})
		if !errors.Is(err, ErrSnapshot) || errors.Is(err, ErrNewer) != c.newer {
			t.Errorf("%s: %v, want newer: %t", name, err, c.newer)
		}
	}
}

func TestCommit_KeyShardsStayUntilTheLevelIsLowered(t *testing.T) {
	keep := func(id string) *musterv1.CommitCommand {
		c := commit("g", put(consumer(id)))
		c.KeyShards = true
		return c
	}
	s, before := New(), View{}
	for _, step := range []struct {
		name    string
		command any
		want    bool
	}{
		{"a new group", &musterv1.Group{Id: "g", KeyShards: new(true)}, false},
		{"set at level 2", keep("a"), false},
		{"the level raised", setLevel(4), false},
		{"set at level 4", keep("b"), true},
		{"another commit", commit("g", del("consumer/b")), true},
		{"a rollback", &musterv1.CommitCommand{Group: "g", RollbackTo: 3}, true},
		{"the level lowered", setLevel(3), false},
	} {
		s = do(t, s, step.command)
		restored, err := RestoreEncoded(s.Encoded())
		if err != nil {
			t.Fatal(err)
		}
		if got, after := group(t, s, "g").View().KeyShards(), group(t, restored, "g").View().KeyShards(); got != step.want || after != step.want {
			t.Errorf("%s: KeyShards = %t, from a snapshot %t, want %t", step.name, got, after, step.want)
		}
		// The publisher compares views to find out whether it can use the history.
		g := group(t, s, "g")
		if v, _ := g.At(g.Revision()); g.Revision() > 0 && v != g.View() {
			t.Errorf("%s: At differs from View", step.name)
		}
		if v, _ := g.At(g.Revision() - 1); step.want && before.KeyShards() && v != before {
			t.Errorf("%s: At differs from the previous View", step.name)
		}
		before = g.View()
	}
}
