package cli

import (
	"bytes"
	"fmt"
	"io"
	"math"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

// announceUpgrade lists what this release changes for the groups of a backup. With accept it gives those groups the label, and returns
// the backup to restore instead; nil if no group needed the label.
func announceUpgrade(a *cmdline.App, backup *state.State, accept bool) (io.Reader, error) {
	labelled, acceptable := backup, false
	for g := range backup.Groups() {
		changes := upgrade.Check(g, nil)
		if len(changes) == 0 {
			continue
		}
		if accept && !upgrade.Accepted(g.Meta()) && g.Meta().GetTemplate() == "" {
			var result state.Result
			labelled, result = labelled.Apply(&musterv1.Command{
				Time: timestamppb.Now(), Command: &musterv1.Command_ChangeGroup{ChangeGroup: upgrade.Accepting(g.Meta())},
			})
			if result.Err != nil {
				return nil, &cmdline.Failure{Err: fmt.Errorf("group %s cannot get the label %s: %w", g.ID(), upgrade.Label, result.Err), Code: cmdline.ExitInvalid}
			}
			g, _ = labelled.Group(g.ID())
		}
		acceptable = acceptable || (changes.Withhold(g) && !changes.Block())
		a.Say("Group %s %s:", g.ID(), upgradeOutcome(g, changes))
		for _, line := range upgradeLines(changes.Named(g, math.MaxInt)) {
			a.Say("%s", line)
		}
	}
	if acceptable {
		a.Say("To accept such changes, pass --accept-upgrade, or give the group the label %s=%s afterwards.", upgrade.Label, release.Current)
	}
	if labelled == backup {
		return nil, nil
	}
	var file bytes.Buffer
	_, err := raftstore.WriteSnapshot(&file, labelled)
	return &file, err
}

// upgradeOutcome says what becomes of a group that has changes.
func upgradeOutcome(g *state.Group, changes upgrade.Changes) string {
	switch {
	case changes.Block():
		return fmt.Sprintf("would be withheld by %s until it is corrected", release.Current)
	case changes.Withhold(g):
		return fmt.Sprintf("would be withheld by %s until its changes are cleared or accepted", release.Current)
	}
	return fmt.Sprintf("would change with %s, which its label accepts", release.Current)
}

// upgradeLines returns an indented line for each change, followed by its remedy.
func upgradeLines(changes upgrade.Changes) (lines []string) {
	for _, c := range changes {
		line := "  " + upgrade.Describe(c)
		if c.GetReason() != "" {
			line += ": " + c.GetReason()
		}
		lines = append(lines, line, "    Remedy: "+c.GetRemedy())
	}
	return lines
}
