package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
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

// responseJSON is the response to a transaction with the fields of a struct added. A table does not pay for its encoding.
type responseJSON struct {
	resp *musterv1.CommitResponse
	more any
}

func (r responseJSON) MarshalJSON() ([]byte, error) {
	answer, err := cmdline.MessageJSON(r.resp)
	if err != nil {
		return nil, err
	}
	fields, err := json.Marshal(r.more)
	if err != nil {
		return nil, err
	}
	return slices.Concat(bytes.TrimSuffix(answer, []byte("}")), []byte(","), fields[1:]), nil
}

func objectName(k resource.Key) string {
	if k == (resource.Key{}) {
		return ""
	}
	return k.String()
}

// explain converts a server's field violations in a transaction into problems in the files. It
// returns other errors unchanged.
func explain(src *apply.Source, err error, changes []*musterv1.Change) error {
	bad, ok := cmdline.Detail[*errdetails.BadRequest](err)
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

// explainTransaction is explain, with the names of the objects in the problems.
func (c *client) explainTransaction(ctx context.Context, src *apply.Source, err error, changes []*musterv1.Change) error {
	err = explain(src, err, changes)
	if invalid, ok := errors.AsType[*apply.InvalidError](err); ok && invalid.Names == nil {
		invalid.Names = c.namerOf(ctx, src, changes, nil)
		cmdline.PrintProblems(io.Discard, invalid.Problems, invalid.Names) // asks for them while the connection is open
	}
	return err
}

// namerOf returns the names for messages about a transaction: from its files, changes and results, or else the server.
func (c *client) namerOf(ctx context.Context, src *apply.Source, changes []*musterv1.Change, results []*musterv1.ResourceChange) display.Namer {
	return display.Changes(results).Or(display.Objects(changes, (*musterv1.Change).GetPut)).Or(src.Names()).Or(c.namer(ctx, c.Group))
}

// warn prints the warnings of this program and of the server that the last transaction did not have.
func (c *client) warn(ctx context.Context, src *apply.Source, resp *musterv1.CommitResponse, changes []*musterv1.Change) {
	warnings := src.MergeWarnings(resp, changes)
	warned, reviewed := map[resource.Problem]bool{}, map[[2]string]bool{}
	for _, p := range c.warned {
		warned[p] = true
	}
	for _, p := range c.reviewed {
		reviewed[[2]string{p.Object.String(), p.Message}] = true
	}
	fresh := slices.DeleteFunc(slices.Clone(warnings), func(p resource.Problem) bool {
		return warned[p] || reviewed[[2]string{p.Object.String(), p.Message}] || reviewed[[2]string{p.Path, p.Message}]
	})
	cmdline.PrintProblems(c.App.Env.Stderr, apply.InOrder(fresh), c.namerOf(ctx, src, changes, resp.GetChanges()))
	c.warned = warnings
}

// sayWarnings prints a server's warnings about a request from flags.
func (c *client) sayWarnings(warnings []*musterv1.Warning) {
	for _, w := range warnings {
		c.App.Say("warning: %s", withHint(w.GetMessage(), w.GetHint()))
	}
}

func withHint(message, hint string) string {
	if hint == "" {
		return message
	}
	return message + " (" + hint + ")"
}
