package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// withOwnerLabels returns a machine with old.snap, which release 0.5 saved. In its group default, route/plain has no label, route/named
// has muster/owner=pay, and route/spaced and route/dotted have the values "Team A" and "team.b".
func withOwnerLabels(t *testing.T) *machine {
	m := newMachine(t)
	backup, err := os.ReadFile("testdata/owner-labels-0.5.snap")
	m.must(err)
	m.write("old.snap", string(backup))
	return m
}

func (m *machine) insecureServer() {
	m.server("--insecure")
	m.vars["MUSTER_ADDR"], m.vars["MUSTER_CA_FILE"] = strings.TrimPrefix(m.vars["MUSTER_ADDR"], "https://"), ""
}

// restoreOld starts a server with the content of old.snap.
func (m *machine) restoreOld() {
	m.insecureServer()
	m.says(0, "restored 1 group", "backup", "restore", "old.snap", "--yes", "--accept-upgrade")
	m.soon("upgrade to 0.8", "history")
}

func TestOwnerLabel_InspectNamesThoseOfOlderServers(t *testing.T) {
	m := withOwnerLabels(t)
	for _, want := range []string{"would be withheld", `route/named would belong to owner "pay"`, `route/spaced would belong to owner "Team A"`, "before you upgrade"} {
		m.says(cmdline.ExitTimeout, want, "backup", "inspect", "old.snap", "--compile")
	}
	var reports []struct {
		Total  int
		Faults []struct{ Effect string }
	}
	m.must(json.Unmarshal([]byte(m.says(cmdline.ExitTimeout, "", "backup", "inspect", "old.snap", "--compile", "-o", "json")), &reports))
	if len(reports) != 1 || reports[0].Total != 3 || len(reports[0].Faults) != 3 {
		t.Errorf("%+v", reports)
	}

	m.restoreOld()
	m.says(0, "", "backup", "save", "--plaintext", "new.snap")
	m.says(0, "no problem", "backup", "inspect", "new.snap", "--compile")
}

func TestOwnerLabel_OnlyAnEditorOfAllGroupsRemovesAnInvalidName(t *testing.T) {
	m := withOwnerLabels(t)
	m.restoreOld()
	m.write("tenant", m.says(0, "", "api-key", "create", "tenant", "--role", "editor", "--group", "default", "--owner", "pay"))
	m.says(cmdline.ExitInvalid, "an owner's name has", "api-key", "create", "team", "--role", "editor", "--group", "default", "--owner", "Team A")
	m.says(cmdline.ExitInvalid, `belongs to owner "Team A"`, "delete", "route/spaced", "--yes", "--api-key-file", "tenant")
	m.says(cmdline.ExitDenied, `may not use owner "Team A"`, "delete", "route/spaced", "--yes", "--owner", "Team A", "--api-key-file", "tenant")

	m.says(cmdline.ExitInvalid, "only an editor of all groups can pass it as --owner", "delete", "route/spaced", "--yes")
	m.says(cmdline.ExitInvalid, "it is empty", "delete", "route/plain", "--yes", "--owner", "")
	m.says(cmdline.ExitNotFound, "does not belong to owner", "delete", "route/named", "--yes", "--owner", "Team A")
	m.says(cmdline.ExitInvalid, "--owner 'Team A'", "delete", "route/spaced", "--owner", "Team A")
	m.says(0, "route/spaced deleted", "delete", "route/spaced", "--yes", "--owner", "Team A")

	m.write("editor.sh", `text=$(sed s,muster/owner,team, "$1") && echo "$text" >"$1"`)
	m.vars["EDITOR"] = "sh editor.sh"
	m.says(0, "route/dotted updated", "edit", "route/dotted", "--owner", "team.b")
	m.says(0, "team: team.b", "dump")
}
