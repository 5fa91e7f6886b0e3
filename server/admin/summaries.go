package admin

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

const (
	// watchInterval is the time between two checks of a watcher.
	watchInterval = time.Second
	// summariesMaxAge is how long watchers share the same summaries. It is below watchInterval, so that a watcher
	// never gets older ones than it has.
	summariesMaxAge = 900 * time.Millisecond
	// quietChecks is after how many checks without a change a watcher gets a message anyway.
	quietChecks = 15
	// maxWatches bounds the watches of one key or person at a server.
	maxWatches = 256
	// summaryChanges bounds the changes of a summary's revision.
	summaryChanges = 5
)

// watches holds what the watchers of summaries share. They poll, so commits and acknowledgements do no work for
// them, and nothing is computed while there is none.
type watches struct {
	mu        sync.Mutex
	open      map[string]int // by the caller's name
	at        time.Time
	summaries []*musterv1.GroupSummary // of all groups, by id; immutable
}

// ListGroupSummaries implements FleetService.
func (s *Service) ListGroupSummaries(ctx context.Context, req *musterv1.ListGroupSummariesRequest) (*musterv1.ListGroupSummariesResponse, error) {
	if err := s.checkCurrent(); err != nil {
		return nil, toStatus(err)
	}
	groups, next, total, err := pageOfGroups(ctx, s.cfg.Store.State(), req)
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.ListGroupSummariesResponse{Summaries: s.summarize(groups), NextPageToken: next, Total: total, HasLeader: s.hasLeader()}, nil
}

func (s *Service) hasLeader() bool {
	id, _, _ := s.cfg.Store.Leader()
	return id != ""
}

func (s *Service) summarize(groups []*state.Group) []*musterv1.GroupSummary {
	summaries := make([]*musterv1.GroupSummary, len(groups))
	for i, g := range groups {
		summary := &musterv1.GroupSummary{Group: shown(g.Meta()), Withheld: s.withheld(g), Rollout: briefRollout(g)}
		if info, ok := g.RevisionInfo(g.Revision()); ok {
			summary.Group.ChangedAt = info.GetCommittedAt()
			summary.LastChange, summary.ChangedObjects = withFirstChanges(info, summaryChanges), uint32(len(info.GetChanges()))
		}
		summary.UncompiledObjects = s.cfg.Compiler.Report(g.ID()).GetTotal()
		for _, u := range s.healthOf(g.ID()).Unhealthy() {
			if u.GetHealth() == musterv1.Health_HEALTH_DOWN {
				summary.DownUpstreams++
			} else {
				summary.DegradedUpstreams++
			}
		}
		summaries[i] = summary
	}
	s.cfg.Fleet.Summarize(summaries)
	for i, summary := range summaries {
		nameSummary(groups[i], summary)
		c := summary.GetDataPlanes()
		summary.Group.DataPlanes = proto.Uint32(c.GetSynced() + c.GetStale() + c.GetNacked())
	}
	return summaries
}

// sharedSummaries returns recent summaries of all groups. An unchanged one keeps its address, which makes the
// check of a watcher cheap.
func (s *Service) sharedSummaries() ([]*musterv1.GroupSummary, time.Time) {
	w := &s.watches
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); now.Sub(w.at) >= summariesMaxAge {
		before := byGroup(w.summaries)
		w.summaries, w.at = s.summarize(slices.Collect(s.cfg.Store.State().Groups())), now
		for i, summary := range w.summaries {
			if old := before[summary.GetGroup().GetId()]; proto.Equal(old, summary) {
				w.summaries[i] = old
			}
		}
	}
	return w.summaries, w.at
}

func byGroup(summaries []*musterv1.GroupSummary) map[string]*musterv1.GroupSummary {
	m := make(map[string]*musterv1.GroupSummary, len(summaries))
	for _, summary := range summaries {
		m[summary.GetGroup().GetId()] = summary
	}
	return m
}

// admit counts a watch of a caller unless it has too many. leave must follow if it returns true.
func (w *watches) admit(name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open[name] >= maxWatches {
		return false
	}
	if w.open == nil {
		w.open = map[string]int{}
	}
	w.open[name]++
	return true
}

func (w *watches) leave(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open[name]--; w.open[name] == 0 {
		delete(w.open, name)
	}
}

// WatchGroupSummaries implements FleetService.
func (s *Service) WatchGroupSummaries(_ *musterv1.WatchGroupSummariesRequest, stream grpc.ServerStreamingServer[musterv1.WatchGroupSummariesResponse]) error {
	ctx := stream.Context()
	caller, _ := auth.FromContext(ctx)
	if !s.watches.admit(caller.Name) {
		return status.Errorf(codes.ResourceExhausted, "%s has %d watches at this server: share one", caller.Name, maxWatches)
	}
	defer s.watches.leave(caller.Name)
	// The first summaries are not shared: they must include what the caller did before.
	at := time.Now()
	summaries := s.summarize(slices.Collect(visible(ctx, s.cfg.Store.State())))
	var sent map[string]*musterv1.GroupSummary
	hadLeader, quiet := false, 0
	pause := time.NewTimer(watchInterval)
	defer pause.Stop()
	for first := true; ; first = false {
		if err := s.checkCurrent(); err != nil {
			return toStatus(err)
		}
		resp := &musterv1.WatchGroupSummariesResponse{Initial: first, HasLeader: s.hasLeader(), At: timestamppb.New(at)}
		sent = addChanges(resp, sent, summaries, caller)
		if quiet++; first || quiet == quietChecks || resp.GetHasLeader() != hadLeader || len(resp.GetSummaries())+len(resp.GetRemoved()) > 0 {
			if err := stream.Send(resp); err != nil {
				return err
			}
			hadLeader, quiet = resp.GetHasLeader(), 0
		}
		pause.Reset(watchInterval)
		select {
		case <-ctx.Done():
			return toStatus(ctx.Err())
		case <-s.draining.Done():
			return toStatus(errStopping)
		case <-pause.C:
		}
		summaries, at = s.sharedSummaries()
	}
}

// addChanges adds to a message how the summaries that the caller may see differ from those that it has, and
// returns what it has then. It modifies sent.
func addChanges(resp *musterv1.WatchGroupSummariesResponse, sent map[string]*musterv1.GroupSummary, all []*musterv1.GroupSummary, caller auth.Identity) map[string]*musterv1.GroupSummary {
	has := make(map[string]*musterv1.GroupSummary, len(sent))
	for _, summary := range all {
		if !caller.Sees(summary.GetGroup()) {
			continue
		}
		id := summary.GetGroup().GetId()
		if old := sent[id]; old != summary && !proto.Equal(old, summary) {
			resp.Summaries = append(resp.Summaries, summary)
		}
		has[id] = summary
		delete(sent, id)
	}
	resp.Removed = slices.Sorted(maps.Keys(sent))
	return has
}
