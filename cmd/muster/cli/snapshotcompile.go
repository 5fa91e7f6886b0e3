package cli

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/upgrade"
)

// formatWithOwners is the first format of servers that know owners. They save an owned object in no older one.
const formatWithOwners = 5

// compileSnapshot compiles every group of a decrypted snapshot and prints a report on each. It fails
// if a server of this version would not serve an object as it is stored, would give it an owner, or would withhold a group.
func compileSnapshot(a *cmdline.App, name string, plain io.Reader) error {
	st, format, err := readWithFormat(plain)
	if err != nil {
		return &cmdline.Failure{Err: fmt.Errorf("%s: %w", name, err), Code: cmdline.ExitInvalid}
	}
	var reports []*musterv1.CompileReport
	var lines []string
	uncompiled, labelled, withheld := 0, 0, 0
	for g := range st.Groups() {
		r := compileGroup(g)
		r.Group, r.Revision = g.ID(), g.Revision()
		var labels []*musterv1.CompileFault
		if format < formatWithOwners {
			labels = ownerLabelFaults(g)
		}
		if upgrade.Changes(r.GetUpgradeChanges()).Withhold(g) {
			withheld++
		}
		uncompiled += int(r.GetTotal())
		labelled += len(labels)
		lines = append(lines, groupLines(g, r, labels)...)
		addFaults(r, labels)
		reports = append(reports, r)
	}
	err = a.Print(cmdline.Messages(reports), func(t *cmdline.Table) { t.Text("%s", strings.Join(lines, "\n")) })
	switch {
	case err != nil:
		return err
	case withheld > 0:
		return &cmdline.Failure{
			Err:  fmt.Errorf("%s would withhold %s in %s", release.Current, cmdline.Plural(withheld, "group"), name),
			Code: cmdline.ExitTimeout, Try: "apply the remedies before you upgrade the servers; see " + manual.URL("docs/operate/upgrade.md#the-upgrade-check"),
		}
	case uncompiled > 0:
		return &cmdline.Failure{Err: fmt.Errorf("this version cannot compile %s in %s", cmdline.Plural(uncompiled, "object"), name), Code: cmdline.ExitTimeout}
	case labelled > 0:
		return &cmdline.Failure{
			Err:  fmt.Errorf("this version would give an owner to %s in %s", cmdline.Plural(labelled, "object"), name),
			Code: cmdline.ExitTimeout, Try: "rename the label " + owner.Label + " before you upgrade the servers",
		}
	}
	return nil
}

// readWithFormat returns the state of a snapshot, and the format in which it was saved.
func readWithFormat(plain io.Reader) (*state.State, uint32, error) {
	var head bytes.Buffer
	format, err := raftstore.ReadSnapshotFormat(io.TeeReader(plain, &head))
	if err != nil {
		return nil, 0, err
	}
	st, err := raftstore.ReadSnapshot(io.MultiReader(&head, plain))
	return st, format, err
}

// ownerLabelFaults returns a fault for each object with the owners' label, in a group whose servers took it for an ordinary label.
func ownerLabelFaults(g *state.Group) []*musterv1.CompileFault {
	var faults []*musterv1.CompileFault
	for e := range g.View().Owned() {
		faults = append(faults, &musterv1.CompileFault{
			Object: e.Key.Proto(), Effect: fmt.Sprintf("would belong to owner %q", e.Owner()),
			Reason: "labels." + owner.Label + ": older clients could not list, sync or delete the object; rename the label",
		})
	}
	return faults
}

// addFaults adds faults to a complete report, whose total counts each object once.
func addFaults(r *musterv1.CompileReport, faults []*musterv1.CompileFault) {
	listed := map[resource.Key]bool{}
	for _, f := range r.GetFaults() {
		listed[resource.KeyFromProto(f.GetObject())] = true
	}
	for _, f := range faults {
		if !listed[resource.KeyFromProto(f.GetObject())] {
			r.Total++
		}
	}
	r.Faults = append(r.Faults, faults...)
}

// compileGroup returns the report on a group. Like a server, it survives a panic of the compiler.
func compileGroup(g *state.Group) (report *musterv1.CompileReport) {
	defer func() {
		if r := recover(); r != nil {
			report = &musterv1.CompileReport{Withheld: fmt.Sprintf("the compiler failed: %v", r), Total: 1}
		}
	}()
	compiled, _, _ := compile.Full(g.View())
	report = compiled.Report(math.MaxInt)
	changes := upgrade.Check(g, upgrade.Compilations{g.View(): compiled})
	report.UpgradeChanges = changes.Named(g, math.MaxInt)
	if changes.Withhold(g) {
		report.Withheld = changes.Why()
	}
	return report
}

// groupLines describes the report on a group and its ownerLabelFaults, with names in place of generated ids.
func groupLines(g *state.Group, r *musterv1.CompileReport, labels []*musterv1.CompileFault) []string {
	head := fmt.Sprintf("group %s at %s: ", g.ID(), rev(g.Revision()))
	changes, faults := upgrade.Changes(r.GetUpgradeChanges()), faultLines(r, math.MaxInt)
	switch {
	case len(changes) > 0:
		head += upgradeOutcome(g, changes)
		if r.GetTotal() == 0 || (upgrade.IsOld(g) && g.Meta().GetTemplate() == "") {
			faults = nil // they are among the changes
		}
	case r.GetTotal() == 0 && len(labels) > 0:
		head += cmdline.Plural(len(labels), "object") + " would get an owner"
	case r.GetTotal() == 0:
		return []string{head + cmdline.Plural(g.View().Len(), "resource") + ", no problem"}
	case r.GetWithheld() != "":
		head += "would not be published"
	default:
		head += cmdline.Plural(int(r.GetTotal()), "object") + " cannot be compiled"
	}
	called := display.Namer(g.DisplayName)
	lines := append([]string{head}, upgradeLines(changes)...)
	for _, line := range append(faults, each(labels, faultLine)...) {
		lines = append(lines, "  "+called.In(line))
	}
	return lines
}
