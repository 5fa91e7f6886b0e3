package cli

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// review shows what to know before confirming: the diff, what will still differ, and the warnings.
func (p *promotion) review(changes []*musterv1.ResourceChange, planned promote.Plan, ties resource.Problems, called display.Namer) error {
	t := &cmdline.Table{Colour: p.Env.Colour()}
	printDiff(t, changes, called)
	p.listDifferences(t, planned.Differences, called)
	if err := t.Flush(p.Env.Stderr); err != nil {
		return err
	}
	for _, warning := range planned.Problems {
		if warning.Code == resource.CodeRequired {
			warning.Message += "; -f can give it"
		}
		p.Say("warning: %s", problemLine(warning, called.Of))
	}
	for _, tie := range ties {
		p.Say("warning: %s", withHint(tie.Message, tie.Hint))
	}
	return nil
}

func problemLine(problem resource.Problem, name func(resource.Key) string) string {
	return name(problem.Object) + ": " + strings.TrimSpace(problem.Path+" "+problem.Message)
}

// listDifferences names all selected objects, and the first others of each kind and state.
func (p *promotion) listDifferences(t *cmdline.Table, differences []promote.Difference, called display.Namer) {
	const most = 20
	if len(differences) > 0 {
		t.Text("Still different after the promotion:")
	}
	listed, omitted := map[string]int{}, 0
	for _, d := range differences {
		if class := fmt.Sprint(d.Key.Kind, d.State); !d.Selected {
			if listed[class]++; listed[class] > most {
				omitted++
				continue
			}
		}
		t.Text("  %s %s", called.Of(d.Key), p.describe(d, called))
	}
	if omitted > 0 {
		t.Text("  ... and %d more; -o json lists all", omitted)
	}
}

func (p *promotion) describe(d promote.Difference, called display.Namer) string {
	switch {
	case d.State == promote.Differs:
		return "differs in " + firstFew(d.Fields)
	case d.State == promote.OnlyInSource:
		return "is only in " + p.from
	case d.UsedBy != resource.Key{} && p.delete:
		return "is only in " + p.to + ", and stays because " + called.Of(d.UsedBy) + " uses it"
	case d.UsedBy != resource.Key{} || !d.Selected:
		return "is only in " + p.to
	}
	return "is only in " + p.to + "; --delete deletes it"
}

// report prints the result of the transaction.
func (p *promotion) report(resp *musterv1.CommitResponse, differences []promote.Difference, called display.Namer) error {
	type differenceJSON struct {
		Object   string   `json:"object"`
		Name     string   `json:"name"`
		State    string   `json:"state"`
		Selected bool     `json:"selected"`
		Fields   []string `json:"fields,omitempty"`
		UsedBy   string   `json:"used_by,omitempty"`
	}
	answer := responseJSON{resp, map[string]any{"differences": each(differences, func(d promote.Difference) differenceJSON {
		return differenceJSON{d.Key.String(), called.Of(d.Key), d.State, d.Selected, d.Fields, objectName(d.UsedBy)}
	})}}
	return p.Print(answer, func(t *cmdline.Table) {
		changesTable(p.to, resp, called, p.write.dryRun)(t)
		if len(differences) > 0 {
			t.Text("the groups still differ in %s", cmdline.Plural(len(differences), "resource"))
		}
	})
}
