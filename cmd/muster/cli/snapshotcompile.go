package cli

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
)

// compileSnapshot compiles every group of a decrypted snapshot and prints a report on each. It fails
// if a server of this version would not serve an object as it is stored.
func compileSnapshot(a *cmdline.App, name string, plain io.Reader) error {
	st, err := raftstore.ReadSnapshot(plain)
	if err != nil {
		return &cmdline.Failure{Err: fmt.Errorf("%s: %w", name, err), Code: cmdline.ExitInvalid}
	}
	var reports []*musterv1.CompileReport
	var lines []string
	total := 0
	for g := range st.Groups() {
		r := compileGroup(g)
		r.Group, r.Revision = g.ID(), g.Revision()
		reports, total = append(reports, r), total+int(r.GetTotal())
		lines = append(lines, groupLines(g, r)...)
	}
	err = a.Print(cmdline.Messages(reports), func(t *cmdline.Table) { t.Text("%s", strings.Join(lines, "\n")) })
	if err == nil && total > 0 {
		return &cmdline.Failure{Err: fmt.Errorf("this version cannot compile %s in %s", cmdline.Plural(total, "object"), name), Code: cmdline.ExitTimeout}
	}
	return err
}

// compileGroup returns the report on a group. Like a server, it survives a panic of the compiler.
func compileGroup(g *state.Group) (report *musterv1.CompileReport) {
	defer func() {
		if r := recover(); r != nil {
			report = &musterv1.CompileReport{Withheld: fmt.Sprintf("the compiler failed: %v", r), Total: 1}
		}
	}()
	compiled, _, _ := compile.Full(g.View())
	return compiled.Report(math.MaxInt)
}

// groupLines describes the report on a group, with names in place of generated ids.
func groupLines(g *state.Group, r *musterv1.CompileReport) []string {
	head := fmt.Sprintf("group %s at %s: ", g.ID(), rev(g.Revision()))
	switch {
	case r.GetTotal() == 0:
		return []string{head + cmdline.Plural(g.View().Len(), "resource") + ", no problem"}
	case r.GetWithheld() != "":
		head += "would not be published"
	default:
		head += cmdline.Plural(int(r.GetTotal()), "object") + " cannot be compiled"
	}
	called := display.Namer(g.DisplayName)
	lines := []string{head}
	for _, line := range faultLines(r, math.MaxInt) {
		lines = append(lines, "  "+called.In(line))
	}
	return lines
}
