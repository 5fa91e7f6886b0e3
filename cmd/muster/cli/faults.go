package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// fewFaults is how many objects are named where the list repeats, or is not the main output.
const fewFaults = 10

// faultLines describes at most limit of the objects in a report, and counts the others.
func faultLines(r *musterv1.CompileReport, limit int) []string {
	var lines []string
	for _, f := range r.GetFaults()[:min(len(r.GetFaults()), limit)] {
		lines = append(lines, faultLine(f))
	}
	if len(lines) == 0 && r.GetWithheld() != "" {
		return []string{r.GetWithheld()}
	}
	if more := int(r.GetTotal()) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("%d more cannot be compiled", more))
	}
	return lines
}

func faultLine(f *musterv1.CompileFault) string {
	return fmt.Sprintf("%s %s: %s", display.Title(f.GetObject()), f.GetEffect(), f.GetReason())
}

func faultSummary(r *musterv1.CompileReport) string {
	if len(r.GetUpgradeChanges()) > 0 {
		return fmt.Sprintf("group %s is withheld", r.GetGroup())
	}
	return fmt.Sprintf("group %s has %s that cannot be compiled", r.GetGroup(), cmdline.Plural(int(r.GetTotal()), "object"))
}

// faultText returns a report as a paragraph, with names in place of generated ids.
func (c *client) faultText(ctx context.Context, r *musterv1.CompileReport, limit int) string {
	lines := faultLines(r, limit)
	if len(r.GetUpgradeChanges()) > 0 {
		lines = append([]string{r.GetWithheld()}, upgradeLines(r.GetUpgradeChanges())...)
	}
	return "The " + faultSummary(r) + ":\n  " + c.namer(ctx, cmp.Or(r.GetGroup(), c.Group)).In(strings.Join(lines, "\n  "))
}

// showFaults adds the reports to the output of dp status. It returns the paragraphs for the table.
// JSON and YAML are lists of data planes: there each gets the first objects as warnings, and the
// whole report goes to stderr.
func (c *client) showFaults(ctx context.Context, reports []*musterv1.CompileReport, dps []*musterv1.DataPlane) []string {
	var paragraphs []string
	for _, r := range reports {
		text := c.faultText(ctx, r, len(r.GetFaults()))
		if c.App.Output == "table" || c.App.Output == "" {
			paragraphs = append(paragraphs, text)
			continue
		}
		c.App.Say("%s", text)
		lines := faultLines(r, fewFaults)
		for _, dp := range dps {
			if dp.GetGroup() == r.GetGroup() {
				dp.Warnings = append(dp.Warnings, lines...)
			}
		}
	}
	return paragraphs
}

// checkServed completes a wait for a revision, which ended with err. It prints the objects that are
// not served as they are stored, and fails if the revision is withheld or changed one of them.
func (c *client) checkServed(ctx context.Context, revision uint64, changes []*musterv1.ResourceChange, err error) error {
	if ctx.Err() != nil || (err != nil && !isTimeout(err)) {
		return err
	}
	// No data plane has an empty id, so the response lists none.
	resp, failed := c.Fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: c.Group, Ids: []string{""}})
	if failed != nil || len(resp.GetCompileReports()) == 0 || resp.GetCompileReports()[0].GetRevision() < revision {
		return err
	}
	r := resp.GetCompileReports()[0]
	c.App.Say("%s", c.faultText(ctx, r, fewFaults))
	affected := slices.ContainsFunc(r.GetFaults(), func(f *musterv1.CompileFault) bool {
		return slices.ContainsFunc(changes, func(ch *musterv1.ResourceChange) bool {
			return ch.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED && resource.KeyFromProto(ch.GetKey()) == resource.KeyFromProto(f.GetObject())
		})
	})
	if err == nil && (affected || (r.GetWithheld() != "" && r.GetRevision() == revision)) {
		return &cmdline.Failure{Err: fmt.Errorf("%s is stored but not fully served", rev(revision)), Code: cmdline.ExitTimeout, Try: "muster dp status -g " + cmdline.ShellQuote(c.Group)}
	}
	return err
}

func isTimeout(err error) bool {
	var f *cmdline.Failure
	return errors.As(err, &f) && f.Code == cmdline.ExitTimeout
}
