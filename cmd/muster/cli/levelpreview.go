package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// shownFields is how many entries of each list the text of a preview has.
const shownFields = 20

// loweringWait is how long a lowering waits for its preview.
const loweringWait = 5 * time.Second

func (c *client) previewLevel(ctx context.Context, req *musterv1.PreviewLevelRequest) (*musterv1.PreviewLevelResponse, error) {
	return musterv1.NewLevelServiceClient(c.Servers).PreviewLevel(ctx, req)
}

// dryRunLevel prints the preview of a change of the level, and fails if the change would be refused.
func (c *client) dryRunLevel(ctx context.Context, req *musterv1.PreviewLevelRequest) error {
	preview, err := c.previewLevel(ctx, req)
	if status.Code(err) == codes.Unimplemented {
		return cmp.Or(c.requireServer(ctx, level.LevelPreviews, "--dry-run"), err)
	} else if err != nil {
		return fieldProblems(noGroup(c.orNewerLevel(ctx, err, req.GetLevel())))
	}
	err = c.App.Print(preview, func(t *cmdline.Table) {
		for _, line := range previewLines(preview) {
			t.Text("%s", line)
		}
		t.Text("group/%s unchanged (dry run)", preview.GetGroup())
	})
	if err == nil && len(preview.GetRefusals()) > 0 {
		return &cmdline.Failure{Err: errors.New("the change of the level would be refused"), Code: cmdline.ExitConflict}
	}
	return err
}

// announceLevel previews a change of a group's level, and returns the function that prints the result once the level has
// changed. A failed preview does not stop the change, which may be the way back from an outage.
func (c *client) announceLevel(ctx context.Context, from level.Level, req *musterv1.PreviewLevelRequest) (announce func()) {
	previewCtx := ctx
	if level.Level(req.GetLevel()) < from {
		var cancel context.CancelFunc
		previewCtx, cancel = context.WithTimeout(ctx, loweringWait)
		defer cancel()
	}
	preview, err := c.previewLevel(previewCtx, req)
	return func() {
		switch to := level.Level(req.GetLevel()); {
		case to == from:
		case err == nil:
			preview.Refusals = nil // the change has happened
			for _, line := range previewLines(preview) {
				c.App.Say("%s", line)
			}
		default:
			c.App.Say("warning: the affected objects are unknown: %s. See %s", cmdline.Message(err), manual.URL("docs/reference/levels.md"))
			if status.Code(err) == codes.Unimplemented && !from.Has(level.RefusedPlainHTTP) && to.Has(level.RefusedPlainHTTP) {
				c.warnOfPlainHTTP(ctx, req.GetGroup())
			}
		}
	}
}

// warnOfPlainHTTP names the ssls whose hosts refuse plain HTTP with [level.RefusedPlainHTTP], for servers without a preview.
func (c *client) warnOfPlainHTTP(ctx context.Context, group string) {
	// The group is updated, so a failure only costs the warning.
	ssls, _, _ := c.pages(ctx, &musterv1.ListResourcesRequest{Group: group, Kinds: []musterv1.Kind{musterv1.Kind_KIND_SSL}, PageSize: listPage})
	for _, stored := range ssls {
		if s := stored.GetResource().GetSsl(); level.RefusesPlainHTTP(s) {
			c.App.Say("The hosts of ssl/%s now respond to plain HTTP with 403. To serve it, set client.allow_plain_http.", s.GetId())
		}
	}
}

// previewLines returns the text of a preview. What needs attention most comes last, where a terminal keeps it.
func previewLines(p *musterv1.PreviewLevelResponse) []string {
	if p.GetFromLevel() == p.GetToLevel() {
		return []string{fmt.Sprintf("Group %s has level %d already.", p.GetGroup(), p.GetToLevel())}
	}
	var checked, general, additive, unused []string
	for _, f := range p.GetFeatures() {
		switch {
		case f.GetTotalAffected() > 0:
			checked = append(checked, featureLines(f)...)
		case f.GetClass() == musterv1.FeatureClass_FEATURE_CLASS_CHECKED:
			unused = append(unused, f.GetName())
		case f.GetClass() == musterv1.FeatureClass_FEATURE_CLASS_ADDITIVE:
			additive = append(additive, f.GetName())
		default:
			general = append(general, featureLines(f)...)
		}
	}
	change := fmt.Sprintf("group %s from level %d to %d", p.GetGroup(), p.GetFromLevel(), p.GetToLevel())
	features := cmdline.Plural(len(p.GetFeatures()), "feature")
	lines := []string{fmt.Sprintf("Raising %s turns on %s.", change, features)}
	if p.GetToLevel() < p.GetFromLevel() {
		lines = []string{
			fmt.Sprintf("Lowering %s turns off %s.", change, features),
			fmt.Sprintf("The lists say what each feature does while it is on. At level %d, the group no longer does that.", p.GetToLevel()),
		}
	}
	section := func(heading string, body []string) {
		if len(body) > 0 {
			lines = append(append(lines, "", heading), body...)
		}
	}
	section("These only accept something new:", nameLines(additive))
	section("These affect none of the stored objects:", nameLines(unused))
	section("These apply to the whole group:", general)
	section("These affect stored objects:", checked)
	section("These objects stop working:", warningLines(p.GetFaults()))
	section("The change is refused until this is resolved:", warningLines(p.GetRefusals()))
	return append(lines, "")
}

func featureLines(f *musterv1.LevelFeature) []string {
	lines := []string{"  " + f.GetName() + ": " + f.GetDescription()}
	shown := f.GetAffected()[:min(len(f.GetAffected()), shownFields)]
	for _, a := range shown {
		lines = append(lines, strings.TrimSuffix("      "+display.Title(a.GetObject())+": "+a.GetField(), ": "))
	}
	lines = append(lines, moreLine(int(f.GetTotalAffected())-len(shown))...)
	if f.GetRemedy() != "" {
		lines = append(lines, "    Remedy: "+f.GetRemedy())
	}
	return lines
}

func warningLines(warnings []*musterv1.Warning) (lines []string) {
	for _, w := range warnings[:min(len(warnings), shownFields)] {
		line := cmp.Or(w.GetFieldDisplayName(), w.GetField()) + ": " + withHint(w.GetMessage(), w.GetHint())
		lines = append(lines, "  "+strings.TrimPrefix(line, ": "))
	}
	return append(lines, moreLine(len(warnings)-len(lines))...)
}

func moreLine(omitted int) []string {
	if omitted == 0 {
		return nil
	}
	return []string{fmt.Sprintf("      and %d more; --dry-run -o json lists them", omitted)}
}

func nameLines(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return []string{"  " + strings.Join(names, ", ")}
}
