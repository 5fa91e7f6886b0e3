package cli

import (
	"fmt"
	"strings"
	"testing"

	"filippo.io/age"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestSnapshot_LeavesOutHistoryOnlyForANamedRelease(t *testing.T) {
	m := newMachine(t)
	m.server("--insecure")
	m.vars["MUSTER_ADDR"], m.vars["MUSTER_CA_FILE"] = strings.TrimPrefix(m.vars["MUSTER_ADDR"], "https://"), ""
	m.says(0, "", "group", "create", "default", "--level", "5")
	apply := func(priority int64) {
		file := "routes:\n"
		for i := range maxNeeds + 2 {
			file += fmt.Sprintf("- {id: r%d, uri: /%[1]d, priority: %d, upstream: {nodes: []}}\n", i, priority)
		}
		m.write("routes.yaml", file)
		m.says(0, "", "apply", "routes.yaml")
	}
	info := func(args ...string) *musterv1.SnapshotInfo {
		info := &musterv1.SnapshotInfo{}
		// The output has short names for kinds.
		m.must(protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(m.says(0, "", append(args, "-o", "json")...)), info))
		return info
	}

	apply(1 << 40)
	if got := info("backup", "save", "current.snap"); got.GetOldestRelease() != "0.5" || len(got.GetOmittedHistory()) > 0 {
		t.Errorf("while the content needs 0.5: %v", got)
	}
	for _, release := range []string{"", "4", "9.9"} {
		m.says(cmdline.ExitInvalid, "is not one of 0.1, 0.2", "backup", "save", "a.snap", "--for-release", release)
	}
	for _, want := range []string{"group default: level 5", "group default: route/r0: priority", "and 3 more"} {
		m.says(cmdline.ExitConflict, want, "backup", "save", "a.snap", "--for-release", "0.4")
	}
	m.says(cmdline.ExitNotFound, "", "backup", "inspect", "a.snap")

	apply(1)
	m.says(0, "", "group", "update", "default", "--level", "4")
	m.says(0, "Release 0.5 or later can read it", "backup", "save", "whole.snap")
	m.says(0, "Release 0.5 or later can read it", "backup", "save", "-")
	m.says(0, "route/r0: priority, in the history up to r1", "backup", "inspect", "whole.snap")
	m.says(0, "muster backup save FILE --for-release 0.4", "backup", "inspect", "whole.snap")
	for _, got := range []*musterv1.SnapshotInfo{
		info("backup", "inspect", "whole.snap"),
		info("snapshot", "save", "deprecated.snap"),
		info("backup", "save", "same.snap", "--for-release", "0.5"),
		info("backup", "save", "newer.snap", "--for-release", "0.6"),
	} {
		if got.GetOldestRelease() != "0.5" || got.GetReleaseWithoutHistory() != "0.4" || len(got.GetNeeds()) != maxNeeds || got.GetMoreNeeds() != 2 || len(got.GetOmittedHistory()) > 0 {
			t.Errorf("with the whole history: %v", got)
		}
	}

	const omitted = "Left out 2 revisions of group default: after a restore, its history lists only the revisions after r2."
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	key, err := age.GenerateX25519Identity()
	m.must(err)
	m.write("key", key.String())
	m.says(0, omitted, "backup", "save", "file.snap", "--identity-file", "key", "--for-release", "0.4")
	m.says(0, "A backup without --for-release has all of it.", "backup", "save", "again.snap", "--for-release", "0.4")
	m.write("piped.snap", m.says(0, omitted, "backup", "save", "-", "--for-release", "0.4"))
	for _, got := range []*musterv1.SnapshotInfo{info("backup", "inspect", "file.snap", "--identity-file", "key"), info("backup", "inspect", "piped.snap")} {
		if got.GetOldestRelease() != "0.4" || got.GetResources() != maxNeeds+2 {
			t.Errorf("for 0.4: %v", got)
		}
	}
	m.says(0, "r1 ", "history") // the cluster keeps its history
}
