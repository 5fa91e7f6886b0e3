package cli

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
)

// maxNeeds bounds the listed needs of a snapshot.
const maxNeeds = 10

// targetLevel returns the level of the release in --for-release, or 0 if the flag is not given.
func targetLevel(release string, given bool) (level.Level, error) {
	if !given {
		return 0, nil
	}
	var known []string
	for l := level.First; l <= level.Newest; l++ {
		if l.Release().Number == release {
			return l, nil
		}
		known = append(known, l.Release().Number)
	}
	return 0, cmdline.Usagef("--for-release: %q is not one of %s", release, strings.Join(known, ", "))
}

// convertedTo receives the whole snapshot, and returns a stream of one that the release of a level can read. The
// conversion happens here, so that it works with servers of any release.
func (s *snapshotStream) convertedTo(target level.Level) (*snapshotStream, error) {
	var file bytes.Buffer
	if _, err := s.copyTo(&file); err != nil {
		return nil, err
	}
	st, err := raftstore.ReadSnapshot(&file)
	if errors.Is(err, state.ErrNewer) {
		return nil, &cmdline.Failure{Err: fmt.Errorf("--for-release needs a CLI as new as the servers: %w", err), Code: cmdline.ExitConflict}
	}
	if err != nil {
		return nil, &cmdline.Failure{Err: fmt.Errorf("the server's snapshot: %w", err), Code: cmdline.ExitInvalid}
	}
	return streamFor(st, target)
}

// streamFor returns a snapshot of a state without the history that the release of a level cannot read. It fails if
// anything else needs a newer release.
func streamFor(st *state.State, target level.Level) (*snapshotStream, error) {
	st, omitted := st.TrimmedFor(target)
	if needs, more := needsAbove(st, target); len(needs) > 0 {
		return nil, &cmdline.Failure{
			Err:  fmt.Errorf("nothing was saved, because release %s cannot read:\n  %s", target.Release().Number, strings.Join(needLines(needs, more), "\n  ")),
			Code: cmdline.ExitConflict, Try: "undo these as in " + manual.URL("docs/reference/compatibility.md#downgrading") + ", end running rollouts, and save again",
		}
	}
	var file bytes.Buffer
	written, err := raftstore.WriteSnapshot(&file, st)
	if err != nil {
		return nil, err
	}
	info := snapshotInfo(written)
	info.OmittedHistory = omitted
	setNeeds(info, st)
	return memoryStream(file.Bytes(), info), nil
}

// memoryStream returns a stream of a file and its description.
func memoryStream(file []byte, info *musterv1.SnapshotInfo) *snapshotStream {
	ended := false
	return &snapshotStream{
		sum:   sha256.New(),
		first: &musterv1.SaveSnapshotResponse{Part: &musterv1.SaveSnapshotResponse_Chunk{Chunk: file}},
		next: func() (*musterv1.SaveSnapshotResponse, error) {
			if ended {
				return nil, io.EOF
			}
			ended = true
			return &musterv1.SaveSnapshotResponse{Part: &musterv1.SaveSnapshotResponse_Info{Info: info}}, nil
		},
	}
}

// setNeeds sets the oldest release that can read the snapshot of a state, and what needs that release.
func setNeeds(info *musterv1.SnapshotInfo, st *state.State) {
	l := st.Level()
	info.OldestRelease = l.Release().Number
	if l > level.First {
		info.Needs, info.MoreNeeds = needsAbove(st, l-1)
	}
	if content := max(st.CurrentLevel(), level.Oldest); content < l { // levels 1 and 2 share a format
		info.ReleaseWithoutHistory = content.Release().Number
	}
}

// needsAbove returns the first needs above a level, and the number of the others.
func needsAbove(st *state.State, l level.Level) (needs []*musterv1.SnapshotNeed, more uint64) {
	for n := range st.Needs(l) {
		if len(needs) == maxNeeds {
			more++
			continue
		}
		needs = append(needs, &musterv1.SnapshotNeed{Group: n.Group, Object: n.Object, What: n.What, LastRevision: n.LastRevision})
	}
	return needs, more
}

func needLines(needs []*musterv1.SnapshotNeed, more uint64) []string {
	var lines []string
	for _, n := range needs {
		line := n.GetWhat()
		if n.GetObject() != nil {
			line = display.Title(n.GetObject()) + ": " + line
		}
		if n.GetGroup() != "" {
			line = "group " + n.GetGroup() + ": " + line
		}
		if n.GetLastRevision() != 0 {
			line += ", in the history up to " + rev(n.GetLastRevision())
		}
		lines = append(lines, line)
	}
	if more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return lines
}

// sayRelease tells what a saved snapshot lacks, and which releases can read it. The latter is unknown if an older server's
// snapshot went to stdout.
func sayRelease(a *cmdline.App, info *musterv1.SnapshotInfo) {
	for _, o := range info.GetOmittedHistory() {
		a.Say("Left out %s of group %s: after a restore, its history lists only the revisions after %s.", cmdline.Plural(int(o.GetRevisions()), "revision"), o.GetGroup(), rev(o.GetOldestRevision()))
	}
	if len(info.GetOmittedHistory()) > 0 {
		a.Say("The older release cannot read that history. A backup without --for-release has all of it.")
	}
	if info.GetOldestRelease() == "" {
		return
	}
	if len(info.GetNeeds()) == 0 {
		a.Say("Release %s or later can read it.", info.GetOldestRelease())
		return
	}
	a.Say("Release %s or later can read it. Older ones cannot read:", info.GetOldestRelease())
	for _, line := range needLines(info.GetNeeds(), info.GetMoreNeeds()) {
		a.Say("  %s", line)
	}
}

// releaseRows adds to the table of an inspected snapshot which releases can read it.
func releaseRows(t *cmdline.Table, info *musterv1.SnapshotInfo) {
	t.Row("oldest release", info.GetOldestRelease())
	label := "needed by"
	for _, line := range needLines(info.GetNeeds(), info.GetMoreNeeds()) {
		t.Row(label, line)
		label = ""
	}
	if older := info.GetReleaseWithoutHistory(); older != "" {
		t.Row("without history", older+", as `muster backup save FILE --for-release "+older+"` writes it")
	}
}
