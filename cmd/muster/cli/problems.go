package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// fieldProblems converts a server's field violations in a request from flags into problems. It
// returns other errors unchanged.
func fieldProblems(err error) error { return explain(&apply.Source{}, err, nil) }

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
func explain(src *apply.Source, err error, changes []*musterv1.Change) error {
	bad, ok := detail[*errdetails.BadRequest](err)
	if !ok || errors.Is(err, musterclient.ErrUnsupported) {
		return err
	}
	var problems resource.Problems
	for _, v := range bad.GetFieldViolations() {
		problems = append(problems, src.Locate(resource.Problem{Path: v.GetField(), Code: v.GetReason(), Message: v.GetDescription(), Hint: v.GetLocalizedMessage().GetMessage()}, changes))
	}
	if len(problems) == 0 {
		return err
	}
	return &apply.InvalidError{Problems: apply.InOrder(problems)}
}

// warn prints the warnings of this program and of the server that the last transaction did not have.
func (c *client) warn(src *apply.Source, resp *musterv1.CommitResponse, changes []*musterv1.Change) {
	warnings := src.MergeWarnings(resp, changes)
	fresh := slices.DeleteFunc(slices.Clone(warnings), func(p resource.Problem) bool { return slices.Contains(c.warned, p) })
	c.app.printProblems(c.app.env.Stderr, apply.InOrder(fresh))
	c.warned = warnings
}
