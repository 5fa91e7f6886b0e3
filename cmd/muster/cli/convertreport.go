package cli

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/resource"
)

// convertReport is the JSON of convert --report.
type convertReport struct {
	Summary convertSummary    `json:"summary"`
	Objects []convertedObject `json:"objects"`
	// Notes are those that concern no object.
	Notes []problemJSON `json:"notes"`
}

type convertSummary struct {
	Exact   int `json:"exact"`
	Changed int `json:"changed"`
	Closed  int `json:"closed"`
	Notes   int `json:"notes"`
}

type convertedObject struct {
	Kind    string        `json:"kind"`
	Name    string        `json:"name"`
	Outcome convert.State `json:"outcome"`
	File    string        `json:"file"`
	Line    int           `json:"line"`
	Path    string        `json:"path"`
	Notes   []problemJSON `json:"notes,omitempty"`
}

func (s convertSummary) exact() bool { return s.Changed+s.Closed+s.Notes == 0 }

func (s convertSummary) String() string {
	return fmt.Sprintf("%s: %d exact, %d changed, %d closed; %s", cmdline.Plural(s.Exact+s.Changed+s.Closed, "object"), s.Exact, s.Changed, s.Closed, cmdline.Plural(s.Notes, "note"))
}

func reportOf(converted *convert.Result) convertReport {
	report := convertReport{Objects: []convertedObject{}}
	states := map[convert.State]int{}
	listed := map[resource.Problem]bool{}
	for _, o := range converted.Outcomes() {
		states[o.State]++
		for _, p := range o.Notes {
			listed[p] = true
		}
		report.Objects = append(report.Objects, convertedObject{
			Kind: resource.KindName(o.Key.Kind), Name: o.Name, Outcome: o.State,
			File: o.Place.File, Line: o.Place.Line, Path: o.Place.Path, Notes: problemsJSON(o.Notes),
		})
	}
	var rest resource.Problems
	for _, p := range converted.Problems {
		if !listed[p] {
			rest = append(rest, p)
		}
	}
	report.Notes = problemsJSON(rest)
	report.Summary = convertSummary{Exact: states[convert.Exact], Changed: states[convert.Changed], Closed: states[convert.Closed], Notes: len(converted.Problems)}
	return report
}

// writeReport does nothing without a file name.
func writeReport(env cmdline.Env, name string, report convertReport) error {
	if name == "" {
		return nil
	}
	data, err := json.MarshalIndent(report, "", "  ")
	if err == nil {
		err = os.WriteFile(env.Path(name), append(data, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
