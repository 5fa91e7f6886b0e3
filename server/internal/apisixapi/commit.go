package apisixapi

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/httpapi"
)

const (
	// writeTimeout bounds the time in which a write begins attempts, and each attempt.
	writeTimeout = 30 * time.Second
	// The pause after a conflict is random, below a bound that doubles from minPause to maxPause.
	minPause, maxPause = 20 * time.Millisecond, 640 * time.Millisecond
	// patience is how long a write waits for a quota or a leader. The tools never retry, and adc gives up
	// after 10 seconds.
	patience = 8 * time.Second
	// noRollout turns the group's plan off. A sync is many writes, and its first would block the others.
	noRollout = "none"
)

// transaction is one attempt of a write.
type transaction struct {
	*call
	in       *series // nil in a dry run
	req      *musterv1.CommitRequest
	kept     []string // the fields that the request omitted and the object keeps
	warnings []*musterv1.Warning
	// stored is the resource under the request's address, or nil.
	stored *musterv1.StoredResource
	// form is the form of the request's object.
	form string
	// within is the path of the request's object inside the resource that is put.
	within string
}

// load returns a resource with masked secrets, or nil. The commit fails if it changes meanwhile.
func (tx *transaction) load(ctx context.Context, key resource.Key) (*musterv1.GetResourceResponse, error) {
	resp, err := tx.fetch(ctx, key, 0)
	tx.req.Preconditions = append(tx.req.Preconditions, &musterv1.Precondition{Key: key.Proto(), Revision: resp.GetResource().GetRevision()})
	return resp, err
}

// target loads the resource under the request's address, and checks the request's conditions on it.
func (tx *transaction) target(ctx context.Context, at address) (*musterv1.Resource, error) {
	resp, err := tx.load(ctx, at.key())
	if err != nil {
		return nil, err
	}
	tx.stored = resp.GetResource()
	holder, tag := tx.stored.GetResource(), ""
	if at.in(holder) != nil {
		tag = etag(resp.GetEpoch(), resp.GetResource().GetRevision())
	}
	return holder, tx.checkMatch(tag)
}

// put adds a resource to the transaction. Only below the base URL of a group does an empty form replace the stored one.
func (tx *transaction) put(r *musterv1.Resource) {
	change := &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
	if tx.exact || tx.form != "" {
		change.Form = new(tx.form)
	}
	tx.req.Changes = append(tx.req.Changes, change)
}

func (tx *transaction) delete(key resource.Key) {
	tx.req.Changes = append(tx.req.Changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
}

// groupKey is a resource of the group with an id.
type groupKey struct {
	group string
	key   resource.Key
}

// commit stores the changes that build makes to the object at an address, and waits for the data planes if the request
// asks for that.
func (c *call) commit(ctx context.Context, at address, build func(context.Context, *transaction) error) (*musterv1.CommitResponse, error) {
	wait, err := c.waitRequest()
	if err != nil {
		return nil, err
	}
	resp, err := c.retry(ctx, at.key(), build)
	if err != nil {
		return nil, err
	}
	c.w.Header().Set("Muster-Revision", strconv.FormatUint(resp.GetRevision(), 10))
	httpapi.Warn(c.w, resp.GetWarnings())
	if wait != nil {
		wait.Revision = resp.GetRevision()
		err = c.wait(ctx, wait)
	}
	return resp, err
}

// retry attempts a write of a resource until no other write interferes. It also waits briefly when the server asks for that.
//
// This server's writes of one resource take turns, so only those of other servers and APIs can interfere.
func (c *call) retry(ctx context.Context, key resource.Key, build func(context.Context, *transaction) error) (*musterv1.CommitResponse, error) {
	trying, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	patient, cancel := context.WithTimeout(trying, patience)
	defer cancel()
	s, err := c.currentSeries(trying) // it fails for those who may not see the group, so they take no turn
	if err != nil {
		return nil, err
	}
	free, err := c.turns.Take(trying, groupKey{s.group, key})
	if err != nil {
		return nil, fail(http.StatusServiceUnavailable, "too many writes of %.300s are waiting, and this one changed nothing; retry it later", key.String())
	}
	defer free()
	for queued, pause := false, minPause; ; {
		resp, err := c.attempt(ctx, s, build)
		if status.Code(err) == codes.Aborted && sleep.For(trying, rand.N(pause)) {
			pause = min(2*pause, maxPause)
			continue
		}
		delay := retryDelay(err)
		if deadline, _ := patient.Deadline(); delay <= 0 || delay > time.Until(deadline) {
			return resp, err
		}
		if !queued { // in order of arrival, so that no request of a sync starves
			select {
			case s.turn <- struct{}{}:
				defer func() { <-s.turn }()
				queued = true
				continue
			case <-patient.Done():
				return nil, err
			}
		}
		if !sleep.For(trying, delay) {
			return nil, err
		}
	}
}

func (c *call) attempt(ctx context.Context, s *series, build func(context.Context, *transaction) error) (*musterv1.CommitResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	// The request id lets a server forward the commit again when the leader changes.
	tx := &transaction{call: c, in: s, req: &musterv1.CommitRequest{Group: c.group, RequestId: uuid.NewString(), SeriesBase: s.base, Message: "Admin API", Rollout: noRollout}}
	tx.req.Lint, tx.req.WholePriorities = c.tool != adc, true // adc shows no warnings
	if s.base > 0 {
		tx.req.Message += fmt.Sprintf(", in a series after r%d", s.base)
	}
	if err := build(ctx, tx); err != nil {
		return nil, err
	}
	resp, err := c.admin.Commit(ctx, tx.req)
	if problems := violations(err); len(problems) > 0 {
		return nil, tx.rejected(problems)
	} else if err != nil {
		return nil, err
	}
	if len(tx.kept) > 0 {
		tx.warnings = slices.Insert(tx.warnings, 0, &musterv1.Warning{
			Message: "these fields are kept from the stored object: " + strings.Join(tx.kept, ", "), Hint: "to remove one, set it to null",
		})
	}
	resp.Warnings = slices.Concat(tx.warnings, resp.GetWarnings())
	if s.plan != "" && slices.ContainsFunc(resp.GetChanges(), stageable) {
		resp.Warnings = append(resp.Warnings, &musterv1.Warning{
			Message: "this API ignores the group's rollout plan, so the change reaches all data planes at once", Hint: "use muster apply or sync to stage it",
		})
	}
	return resp, nil
}

// stageable reports whether a group's plan would have staged a change.
func stageable(c *musterv1.ResourceChange) bool {
	kind := c.GetKey().GetKind()
	return c.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED &&
		kind != musterv1.Kind_KIND_CONSUMER && kind != musterv1.Kind_KIND_CREDENTIAL && kind != musterv1.Kind_KIND_SSL
}

// rejected words the server's problems in terms of the request.
func (tx *transaction) rejected(problems []problem) error {
	for i, p := range problems {
		problems[i].field = strings.TrimPrefix(p.field, tx.within)
	}
	if tx.r.Method == http.MethodDelete {
		return invalid("another object is still using it, and must be changed first: %s", tx.summary(problems))
	}
	if len(tx.kept) > 0 {
		return invalid("%s. These fields are kept from the stored object unless they are set to null: %s", tx.summary(problems), strings.Join(tx.kept, ", "))
	}
	return invalid("%s", tx.summary(problems))
}

// warn adds a commit's warnings to a response.
func (c *call) warn(body object, resp *musterv1.CommitResponse) {
	var texts []string
	for _, w := range resp.GetWarnings() {
		texts = append(texts, c.describeWarning(problemAt(w.GetField(), w.GetMessage(), w.GetHint())))
	}
	if len(texts) > 0 {
		body["warnings"] = texts
	}
}

func (c *call) describeWarning(p problem) string {
	return strings.Replace(c.describe(p), "Error at ", "At ", 1)
}
