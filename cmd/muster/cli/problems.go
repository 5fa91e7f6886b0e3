package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
)

// invalidError is invalid input, found by this program or the server.
type invalidError struct {
	problems resource.Problems
}

// inOrder sorts problems by their places; those without a place come last.
func inOrder(ps resource.Problems) resource.Problems {
	slices.SortStableFunc(ps, func(a, b resource.Problem) int {
		return cmp.Or(cmp.Compare(unplaced(a), unplaced(b)), cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return ps
}

func unplaced(p resource.Problem) int {
	if p.Line > 0 {
		return 0
	}
	return 1
}

func (e *invalidError) Error() string {
	return plural(len(e.problems), "problem") + "; nothing was changed"
}

// fieldProblems converts a server's field violations in a request from flags into problems. It
// returns other errors unchanged.
func fieldProblems(err error) error { return (&source{}).explain(err, nil) }

// problemJSON is a problem as `lint -o json` prints it.
type problemJSON struct {
	File    string `json:"file"`
	Line    int    `json:"line"`
	Column  int    `json:"column"`
	Object  string `json:"object"`
	Path    string `json:"path"`
	Code    string `json:"code"`
	Message string `json:"message"`
	Hint    string `json:"hint"`
	Warning bool   `json:"warning,omitempty"`
}

func problemsJSON(ps resource.Problems) []problemJSON {
	out := make([]problemJSON, len(ps))
	for i, p := range ps {
		out[i] = problemJSON{
			File: p.File, Line: p.Line, Column: p.Column, Object: objectName(p.Object),
			Path: p.Path, Code: p.Code, Message: p.Message, Hint: p.Hint, Warning: p.Warning,
		}
	}
	return out
}

func objectName(k resource.Key) string {
	if k == (resource.Key{}) {
		return ""
	}
	return k.String()
}

// printProblems writes each problem as `routes.yaml:14:9: path: message (hint)`,
// followed by the text it is about.
func (a *app) printProblems(w io.Writer, ps resource.Problems) {
	for _, p := range ps {
		var b strings.Builder
		switch {
		case p.Line > 0:
			fmt.Fprintf(&b, "%s:%d:%d: ", p.File, p.Line, p.Column)
		case p.File != "":
			fmt.Fprintf(&b, "%s: ", p.File)
		case p.Object != (resource.Key{}):
			fmt.Fprintf(&b, "%s: ", p.Object)
		}
		if p.Warning {
			b.WriteString("warning: ")
		}
		if p.Path != "" {
			fmt.Fprintf(&b, "%s: ", p.Path)
		}
		b.WriteString(p.Message)
		if p.Hint != "" {
			fmt.Fprintf(&b, " (%s)", p.Hint)
		}
		fmt.Fprintln(w, b.String())
		if excerpt := strings.Trim(p.Excerpt, "\n"); excerpt != "" {
			fmt.Fprintln(w, excerpt)
		}
	}
}

// explain converts a server's field violations in a transaction into problems in the files. It
// returns other errors unchanged.
func (s *source) explain(err error, changes []*musterv1.Change) error {
	bad, ok := detail[*errdetails.BadRequest](err)
	if !ok || errors.Is(err, musterclient.ErrUnsupported) {
		return err
	}
	var problems resource.Problems
	for _, v := range bad.GetFieldViolations() {
		problems = append(problems, s.locate(resource.Problem{Path: v.GetField(), Code: v.GetReason(), Message: v.GetDescription(), Hint: v.GetLocalizedMessage().GetMessage()}, changes))
	}
	if len(problems) == 0 {
		return err
	}
	return &invalidError{problems: inOrder(problems)}
}

// locate finds the place in the files of a problem with a field of a transaction.
func (s *source) locate(p resource.Problem, changes []*musterv1.Change) resource.Problem {
	key, path := plan.Locate(p.Path, changes)
	if key == (resource.Key{}) {
		return p
	}
	p.Path = path
	return at(p, s.places[key], key)
}

// warn prints the warnings of this program and of the server, and sets all of them in the answer.
func (c *client) warn(src *source, resp *musterv1.CommitResponse, changes []*musterv1.Change) {
	if src == nil {
		src = &source{}
	}
	warnings := slices.Clone(src.warnings)
	for _, w := range resp.GetWarnings() {
		p := src.locate(resource.Problem{Path: w.GetField(), Message: w.GetMessage(), Hint: w.GetHint(), Warning: true}, changes)
		if !slices.ContainsFunc(src.warnings, func(q resource.Problem) bool { return q.Object == p.Object && q.Path == p.Path }) {
			warnings = append(warnings, p)
		}
	}
	resp.Warnings = nil
	for _, w := range warnings {
		field := w.Path
		if w.Object != (resource.Key{}) {
			field = w.Object.String() + ": " + field
		}
		resp.Warnings = append(resp.Warnings, &musterv1.Warning{Field: field, Message: w.Message, Hint: w.Hint})
	}
	fresh := slices.DeleteFunc(slices.Clone(warnings), func(p resource.Problem) bool { return slices.Contains(c.warned, p) })
	c.app.printProblems(c.app.env.Stderr, inOrder(fresh))
	c.warned = warnings
}
