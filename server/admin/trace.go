package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/wire"
)

const (
	// freshReadTimeout is how long an inspection waits for the leader before it uses this server's state.
	freshReadTimeout = time.Second
	// publishPoll is how often it checks whether a committed revision has been compiled.
	publishPoll = 10 * time.Millisecond
)

// inspector implements InspectService.
type inspector struct {
	musterv1.UnimplementedInspectServiceServer
	*Service
	// traces lets a group have one trace at a time. Its pipelines never have pending commits.
	traces pipelines
}

// TraceRequest implements InspectService.
func (s *inspector) TraceRequest(ctx context.Context, req *musterv1.TraceRequestRequest) (*musterv1.TraceRequestResponse, error) {
	ctx, cancel := withDeadline(ctx, commitTimeout)
	defer cancel()
	resp, err := s.trace(ctx, req)
	if field, ok := errors.AsType[*routing.FieldError](err); ok {
		err = &state.InvalidError{Field: field.Field, Reason: field.Reason}
	}
	names := s.namesWith(req.GetGroup(), req.GetChanges())
	if err != nil {
		return nil, namedStatus(names, err)
	}
	resp.Reason = names.In(resp.GetReason())
	for i, note := range resp.GetNotes() {
		resp.Notes[i] = names.In(note)
	}
	return resp, nil
}

func (s *inspector) trace(ctx context.Context, req *musterv1.TraceRequestRequest) (*musterv1.TraceRequestResponse, error) {
	if s.cfg.Matcher == nil {
		return nil, status.Error(codes.Unimplemented, "this server does not trace requests")
	}
	request, err := routing.Parse(req)
	if err != nil {
		return nil, err
	}
	if req.GetStable() && len(req.GetChanges()) > 0 {
		return nil, &routing.FieldError{Field: "stable", Reason: "cannot be combined with changes"}
	}
	g, compiled, basis, err := s.traced(ctx, req)
	if err != nil {
		return nil, err
	}
	turn, _, err := s.traces.begin(ctx, g.ID())
	if err != nil {
		return nil, err
	}
	defer turn.end()
	resp, err := compiled.Trace(g.View(), request, s.cfg.Matcher)
	if _, invalid := errors.AsType[*routing.FieldError](err); invalid {
		return nil, err
	} else if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "the request cannot be traced, because the embedded gateway does not support this configuration: %v", err)
	}
	s.addHealth(resp, req, health.Side{Group: g, Compiled: compiled}, basis.revision)
	resp.Revision, resp.Notes = basis.revision, append(resp.Notes, basis.texts...)
	return resp, nil
}

// addHealth adds what the data planes of the traced side report. Nothing is known about an upstream whose object
// changes after the revision, as those of a trace with changes do.
func (s *inspector) addHealth(resp *musterv1.TraceRequestResponse, req *musterv1.TraceRequestRequest, traced health.Side, revision uint64) {
	reports := s.cfg.Fleet.HealthReports(traced.Group.ID())
	if running := health.Served(s.cfg.Compiler, traced.Group.ID())[0].Group; running != nil && running.Rollout() != nil {
		reports = slices.DeleteFunc(reports, func(r health.Report) bool { return r.GetsCandidate(running) == req.GetStable() })
	}
	reported, unreported := health.Of(health.Sides{traced, traced}, reports), health.Of(health.Sides{traced, traced}, nil)
	for _, up := range resp.GetUpstreams() {
		judge := reported
		if e, found := traced.Group.View().Get(resource.KeyFromProto(up.GetSource())); found && e.Revision > revision {
			judge = unreported
		}
		if note := judge.Describe(up); note != "" {
			resp.Notes = append(resp.Notes, note)
		}
	}
}

// traceBasis says which revision a trace is based on, and how that differs from what data planes get.
type traceBasis struct {
	revision uint64
	texts    []string
}

// traced returns the state to trace and its compilation. Without changes that is what this server serves,
// which needs no quorum.
func (s *inspector) traced(ctx context.Context, req *musterv1.TraceRequestRequest) (*state.Group, *compile.Compiled, traceBasis, error) {
	if len(req.GetChanges()) > 0 {
		tx, err := s.commitOf(ctx, &musterv1.CommitRequest{Group: req.GetGroup(), Changes: req.GetChanges(), Owner: req.GetOwner(), DryRun: true, CompareOnly: true})
		if err != nil {
			return nil, nil, traceBasis{}, err
		}
		e, err := s.preview(ctx, tx)
		if err != nil {
			return nil, nil, traceBasis{}, err
		}
		if e.compiled != nil {
			g := e.outcome.Group
			basis := traceBasis{revision: e.before.Revision()}
			if tx.during != 0 {
				basis.texts = []string{candidateNote(tx.during)}
			} else if g.Rollout() != nil {
				basis.texts = []string{"Applying the changes would start a rollout. This is its candidate, which only the cohort gets at first."}
			}
			return g, e.compiled, basis, nil
		}
	}
	g, compiled, err := s.published(ctx, req.GetGroup(), Compiler.Current)
	if err != nil {
		return nil, nil, traceBasis{}, err
	}
	var basis traceBasis
	if id := g.Rollout().GetId(); id != 0 && req.GetStable() {
		basis.texts = []string{fmt.Sprintf("This is the stable side of rollout %d, which data planes outside its cohort serve.", id)}
		if g, compiled, err = s.published(ctx, g.ID(), Compiler.CurrentStable); err != nil {
			return nil, nil, traceBasis{}, err
		}
	} else if id != 0 {
		basis.texts = []string{candidateNote(id)}
	}
	if why := s.cfg.Compiler.Withheld(g.ID()); why != "" {
		basis.texts = append(basis.texts, "Data planes are not receiving the newest revision: "+why)
	}
	basis.revision = g.Revision()
	return g, compiled, basis, nil
}

func candidateNote(rollout uint64) string {
	return fmt.Sprintf("This is the candidate of rollout %d, which only its cohort serves. For the other data planes, use `muster trace --stable`.", rollout)
}

// catchUp waits briefly for writes through other servers. Without a quorum this server's state counts.
func (s *inspector) catchUp(ctx context.Context) {
	if leader, _, _ := s.cfg.Store.Leader(); leader != "" {
		ctx, cancel := context.WithTimeout(ctx, freshReadTimeout)
		defer cancel()
		_ = s.cfg.Store.ReadIndex(ctx)
	}
}

// publishedSide is one of the methods of Compiler.
type publishedSide func(Compiler, string) (*state.Group, *compile.Compiled)

// published returns the state that this server serves for a group, and its compilation. It waits for a
// revision that is committed and still being compiled.
func (s *inspector) published(ctx context.Context, idOrName string, side publishedSide) (*state.Group, *compile.Compiled, error) {
	if err := s.checkCurrent(); err != nil {
		return nil, nil, err
	}
	s.catchUp(ctx)
	want, err := s.readGroup(ctx, idOrName, true)
	if err != nil {
		return nil, nil, err
	}
	poll := time.NewTicker(publishPoll)
	defer poll.Stop()
	for {
		g, compiled := side(s.cfg.Compiler, want.ID())
		why := s.cfg.Compiler.Withheld(want.ID())
		switch {
		case g != nil && (why != "" || !wire.NewVersion(g.Epoch(), g.Revision()).Less(wire.NewVersion(want.Epoch(), want.Revision()))):
			return g, compiled, nil
		case why != "":
			return nil, nil, status.Errorf(codes.FailedPrecondition, "group %q has no published revision: %s", want.ID(), why)
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return nil, nil, fmt.Errorf("group %q: revision %d is still being compiled: %w", want.ID(), want.Revision(), ctx.Err())
		}
	}
}
