package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestUpgrade_ARestoredGroupIsWithheldUntilItsLabelAcceptsTheChanges(t *testing.T) {
	const change = "the group has level 5, and gets the behaviour of level 7"
	m := withOwnerLabels(t)
	var reports []struct {
		Changes []struct{ Effect, Remedy string } `json:"upgrade_changes"`
	}
	m.must(json.Unmarshal([]byte(m.says(cmdline.ExitTimeout, "", "backup", "inspect", "old.snap", "--compile", "-o", "json")), &reports))
	if len(reports) != 1 || len(reports[0].Changes) != 2 || reports[0].Changes[0].Effect != change || !strings.Contains(reports[0].Changes[0].Remedy, "With 0.7") ||
		!strings.Contains(reports[0].Changes[1].Remedy, "keep_escaped_slashes") {
		t.Errorf("%+v", reports)
	}

	m.insecureServer()
	m.says(0, change, "backup", "restore", "old.snap", "--yes")
	m.write("new.yaml", "consumers: [{username: ann}]")
	m.says(0, "servers of 0.8 withhold group default", "apply", "new.yaml")
	m.says(cmdline.ExitTimeout, "withheld: with 0.8, "+change, "doctor")
	m.says(cmdline.ExitTimeout, "The group default is withheld:", "dp", "status", "--exit-code")
	m.says(0, "", "backup", "save", "--plaintext", "withheld.snap")
	m.says(0, "0.7", "backup", "inspect", "withheld.snap")

	m.says(0, "", "group", "update", "default", "--add-label", "muster/accept-upgrade=0.8")
	m.soon("upgrade to 0.8 from level 5", "history")
	m.soon("no group awaits the upgrade, and the data needs 0.8", "doctor")
	m.says(0, "", "backup", "save", "--plaintext", "raised.snap")
	m.says(0, "0.8", "backup", "inspect", "raised.snap")
}
