package admin

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// GetQuota implements AccessService.
func (s *Service) GetQuota(ctx context.Context, req *musterv1.GetQuotaRequest) (*musterv1.GetQuotaResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.GetQuotaResponse{Quota: g.Meta().GetQuota(), UsedObjects: g.Meta().GetResources(), UsedBytes: g.Bytes()}, nil
}

// SetQuota implements AccessService.
func (s *Service) SetQuota(ctx context.Context, req *musterv1.SetQuotaRequest) (*musterv1.SetQuotaResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err == nil && g.Meta().GetQuota() == nil { // else the log has such entries already
		err = s.requireServers(ctx, level.Oldest, "a quota")
	}
	if err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "action", "set a quota")
	cmd := s.command(ctx, req.GetRequestId())
	cmd.Command = &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: g.ID(), Quota: req.GetQuota()}}
	res, err := s.apply(ctx, cmd)
	if err != nil {
		return nil, toStatus(err)
	}
	q := res.Group.GetQuota()
	auth.Note(ctx, "objects", q.GetObjects(), "bytes", q.GetBytes(), "changes_per_minute", q.GetChangesPerMinute())
	return &musterv1.SetQuotaResponse{}, nil
}

// quotaError refuses a change beyond a group's quota.
type quotaError struct {
	group, unit  string
	limit, asked uint64
	wait         time.Duration // until the next change is free; 0 if waiting does not help
}

func (e *quotaError) Error() string {
	text := fmt.Sprintf("group %q has a quota of %d %s", e.group, e.limit, e.unit)
	if e.wait > 0 {
		return text + ", which is currently exhausted"
	}
	return fmt.Sprintf("%s, and would have %d", text, e.asked)
}

// quotaOf returns the committed quota: pending commits build on each other, and would not see a new one.
func (s *Service) quotaOf(group string) *musterv1.Quota {
	if g, found := s.cfg.Store.State().Group(group); found {
		return g.Meta().GetQuota()
	}
	return nil
}

// checkRoom refuses a transaction that makes a group larger, and larger than its quota.
func (s *Service) checkRoom(before, after *state.Group) error {
	q := s.quotaOf(after.ID())
	if limit, n := q.GetObjects(), after.Meta().GetResources(); limit > 0 && n > max(limit, before.Meta().GetResources()) {
		return &quotaError{group: after.ID(), unit: "objects", limit: limit, asked: n}
	}
	if limit := q.GetBytes(); limit > 0 && after.Bytes() > max(limit, before.Bytes()) {
		return &quotaError{group: after.ID(), unit: "bytes", limit: limit, asked: after.Bytes()}
	}
	return nil
}

// countChange counts a change of a group, or refuses it.
func (s *Service) countChange(group string) error {
	if limit := s.quotaOf(group).GetChangesPerMinute(); limit > 0 {
		if wait := s.rates.take(group, limit, s.cfg.Now()); wait > 0 {
			return &quotaError{group: group, unit: "changes per minute", limit: uint64(limit), wait: wait}
		}
	}
	return nil
}

// changeRates holds a token bucket for each group that changed lately.
type changeRates struct {
	mu   sync.Mutex
	full map[string]time.Time // when the bucket is full again
}

// take takes a token, or returns how long it is until there is one.
func (r *changeRates) take(group string, perMinute uint32, now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.full == nil {
		r.full = map[string]time.Time{}
	}
	full := r.full[group]
	if full.Before(now) {
		full = now
		maps.DeleteFunc(r.full, func(_ string, at time.Time) bool { return at.Before(now) })
	}
	full = full.Add(time.Minute / time.Duration(perMinute))
	if wait := full.Sub(now) - time.Minute; wait > 0 {
		return wait
	}
	r.full[group] = full
	return 0
}
