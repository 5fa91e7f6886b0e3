package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// parallelCalls is in how many groups a command reads or writes at once.
	parallelCalls = 32
	// parallelWaits is in how many it follows a rollout or waits for acknowledgements. With the calls, it stays below a
	// server's limit on the streams of a connection.
	parallelWaits = 200
)

// The values of groupRow.Result, besides the states of a rollout. Scripts read them in the JSON output, so the texts
// must not change.
const (
	resultSkipped     = "skipped"
	resultChecked     = "checked"
	resultCommitted   = "committed"
	resultDone        = "done"
	resultStored      = "stored"
	resultUnchanged   = "unchanged"
	resultWaiting     = "waiting"
	resultRefused     = "refused"
	resultFailed      = "failed"
	resultInterrupted = "interrupted"
	resultReverted    = "reverted"
	resultAborted     = "aborted"
	resultUndone      = "undone"
	resultFound       = "found"
	resultAbsent      = "absent"
	resultEqual       = "equal"
	resultStaged      = "staged"
	resultDiffers     = "differs"
	resultNone        = "none"
)

// groupRow is the outcome of a command in one group, and its JSON.
type groupRow struct {
	Group    string `json:"group"`
	OK       bool   `json:"ok"`
	Result   string `json:"result"`
	Revision uint64 `json:"revision"`
	Rollout  uint64 `json:"rollout,omitempty"`
	Detail   string `json:"detail"`
	Try      string `json:"try,omitempty"`
	uncertifiedNames
	// Output is what the command prints for this group alone.
	Output json.RawMessage `json:"output,omitempty"`
}

// groupRun is the work of a command in one of several groups. One goroutine at a time uses it.
type groupRun struct {
	*client
	group  *musterv1.Group
	stdout bytes.Buffer
	row    groupRow
	err    error
	// suggested is the command that the group's rollout waits for, once it has been printed.
	suggested string
}

// succeed ends the work in the group.
func (g *groupRun) succeed(result string, details ...string) {
	g.row.OK, g.row.Result, g.row.Try, g.err = true, result, "", nil
	g.row.Detail = joinDetails(details...)
}

// fail ends the work in the group, and prints the whole error.
func (g *groupRun) fail(ctx context.Context, result string, err error) {
	g.row.OK, g.row.Result, g.row.Detail, g.err = false, result, cmdline.Message(err), err
	if ctx.Err() != nil {
		g.row.Result, g.row.Detail = resultInterrupted, "run the command again to continue"
		return
	}
	if invalid, ok := errors.AsType[*apply.InvalidError](err); ok {
		var problems strings.Builder
		cmdline.PrintProblems(&problems, invalid.Problems, invalid.Names)
		g.row.Detail = strings.TrimSpace(problems.String())
	}
	_, g.row.Try = cmdline.Classify(err)
	g.App.Report(ctx, err)
}

// joinDetails joins the texts that are not empty.
func joinDetails(details ...string) (joined string) {
	for _, detail := range details {
		if joined != "" && detail != "" {
			joined += "; "
		}
		joined += detail
	}
	return joined
}

// groupJob is a command on several groups. It runs the code for one group with a client for each, on one connection.
type groupJob struct {
	*client
	flags  *groupFlags
	runs   []*groupRun
	stderr sync.Mutex
}

// newGroupJob selects the groups.
func newGroupJob(ctx context.Context, c *client, flags *groupFlags) (*groupJob, error) {
	job := &groupJob{client: c, flags: flags}
	_, err := job.addGroups(ctx)
	unselected := slices.DeleteFunc(slices.Clone(flags.values.Order), func(id string) bool {
		return slices.ContainsFunc(job.runs, func(g *groupRun) bool { return g.row.Group == id })
	})
	if err == nil && len(unselected) > 0 && len(flags.selector.Names) == 0 { // they may lack a label
		c.App.Say("warning: %s has values for groups that are not selected: %s", flags.valuesFile, firstFew(unselected))
	}
	return job, err
}

// addGroups lists the groups, and returns the runs of those that the job did not have.
func (j *groupJob) addGroups(ctx context.Context) ([]*groupRun, error) {
	groups, err := j.flags.list(ctx, j.client)
	known := map[string]bool{}
	for _, g := range j.runs {
		known[g.row.Group] = true
	}
	for _, group := range groups {
		id := group.GetId()
		if known[id] {
			continue
		}
		g := &groupRun{group: group, row: groupRow{Group: id, Result: resultSkipped, Revision: group.GetRevision(), Detail: "not started"}}
		env := j.App.Env
		env.Stdout, env.Stderr = &g.stdout, linePrefixer{id + ": ", &j.stderr, env.Stderr}
		env.StdinTTY, env.StderrTTY = false, false
		g.client = (&client{Conn: j.ForGroup(id, env)})
		if j.App.Output == "yaml" {
			g.App.Output = "json" // the rows are converted as a whole
		}
		j.runs = append(j.runs, g)
	}
	return j.runs[len(known):], err
}

// linePrefixer writes whole lines, each with a prefix, to a writer that it shares.
type linePrefixer struct {
	prefix string
	mu     *sync.Mutex
	to     io.Writer
}

func (w linePrefixer) Write(p []byte) (int, error) {
	var text []byte
	for line := range bytes.Lines(p) {
		text = append(append(text, w.prefix...), line...)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	_, err := w.to.Write(text)
	return len(p), err
}

// inParallel calls do for each element, at most limit at once, and starts no more when ctx ends.
func inParallel[T any](ctx context.Context, limit int, all []T, do func(T)) {
	var workers errgroup.Group
	workers.SetLimit(limit)
	for _, one := range all {
		workers.Go(func() error {
			if ctx.Err() == nil {
				do(one)
			}
			return nil
		})
	}
	_ = workers.Wait() // the workers return no error
}

// readGroups selects the groups, and calls read for each. read calls succeed or fail, or returns an error.
func readGroups(ctx context.Context, c *client, flags *groupFlags, limit int, read func(*groupRun) error) (*groupJob, error) {
	job, err := newGroupJob(ctx, c, flags)
	inParallel(ctx, limit, job.runs, func(g *groupRun) {
		if err := read(g); err != nil {
			g.fail(ctx, resultFailed, err)
		}
	})
	return job, err
}

// fillRows adds one row for each group.
func (j *groupJob) fillRows(t *cmdline.Table) {
	t.Header("GROUP", t.Paint(cmdline.Plain, "RESULT"), "REVISION", "DETAIL")
	for _, g := range j.runs {
		colour := cmdline.Red
		if g.row.OK {
			colour = cmdline.Green
		}
		detail, rest, _ := strings.Cut(g.row.Detail, "\n") // the whole text has been printed
		if cause, _, _ := strings.Cut(rest, "\n"); !errors.As(g.err, new(*apply.InvalidError)) {
			detail = joinDetails(detail, strings.TrimSpace(cause))
		}
		t.Row(g.row.Group, t.Paint(colour, g.row.Result), rev(g.row.Revision), cmdline.OrDash(detail))
	}
}

// finish prints the rows, and returns an error unless all groups have succeeded. Its exit code is that of cause,
// which may be nil, or else of the first group that has an error.
func (j *groupJob) finish(ctx context.Context, cause error, fill func(*cmdline.Table)) error {
	var failed []string
	rows := each(j.runs, func(g *groupRun) groupRow {
		if !g.row.OK {
			failed, cause = append(failed, g.row.Group), cmp.Or(cause, g.err)
		}
		if g.App.Output == "json" {
			g.row.Output = g.stdout.Bytes()
		}
		return g.row
	})
	if err := j.App.Print(rows, fill); err != nil || len(failed) == 0 {
		return cmp.Or(err, cause)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	code, _ := cmdline.Classify(cause)
	return &cmdline.Failure{Err: fmt.Errorf("%d of %s did not succeed: %s", len(failed), cmdline.Plural(len(rows), "group"), firstFew(failed)), Code: code}
}
