package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/loader"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
)

// GetQuota implements AccessService.
func (s *Service) GetQuota(ctx context.Context, req *musterv1.GetQuotaRequest) (*musterv1.GetQuotaResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.GetQuotaResponse{Quota: g.Meta().GetQuota(), UsedObjects: g.Meta().GetResources(), UsedBytes: g.Bytes()}
	var raw uint64
	for range g.View().All(musterv1.Kind_KIND_XDS_RESOURCE) {
		raw++
	}
	resp.UsedXdsResources, resp.XdsResourcesAllowed = &raw, new(s.allowsRawResources(g, ""))
	compiled := cmp.Or(s.cfg.Compiler.Compiled(g.ID()), compile.Empty())
	resp.UsedCompiledBytes = proto.Uint64(compiled.Size())
	resp.MaxCompiledBytes = proto.Uint64(cmp.Or(resp.GetQuota().GetCompiledBytes(), compiled.DefaultLimit()))
	return resp, nil
}

// SetQuota implements AccessService.
func (s *Service) SetQuota(ctx context.Context, req *musterv1.SetQuotaRequest) (*musterv1.SetQuotaResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "action", "set a quota")
	cmd := s.command(ctx, req.GetRequestId())
	cmd.Command = &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: g.ID(), Quota: req.GetQuota(), AllowsXdsResources: state.AllowsXDSResources(req.GetQuota())}}
	res, err := s.apply(ctx, cmd)
	if err != nil {
		return nil, toStatus(err)
	}
	q := res.Group.GetQuota()
	auth.Note(ctx, "objects", q.GetObjects(), "bytes", q.GetBytes(), "changes_per_minute", q.GetChangesPerMinute(),
		"compiled_bytes", q.GetCompiledBytes(), "deny_xds_resources", !state.AllowsXDSResources(q), "deny_code", q.GetDenyCode())
	return &musterv1.SetQuotaResponse{}, nil
}

// quotaError refuses a change beyond a group's quota.
type quotaError struct {
	group string
	text  string        // follows the group's name
	wait  time.Duration // until the next change is free; 0 if waiting does not help
}

func (e *quotaError) Error() string { return fmt.Sprintf("group %q %s", e.group, e.text) }

func overQuota(group, unit string, limit, asked uint64) error {
	return &quotaError{group: group, text: fmt.Sprintf("has a quota of %d %s, and would have %d", limit, unit, asked)}
}

func sizeRefusal(group string, size *compile.SizeError) error {
	return &quotaError{group: group, text: fmt.Sprintf("is too large: %v. Each route is compiled once for each of its hosts and URIs, "+
		"with the plugins of its service, and routes without an exact host are copied to all hosts that they serve. "+
		"Use fewer or wildcard hosts, split the group, or raise the limit with `muster group quota %s --compiled-bytes SIZE`", size, group)}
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
	if limit, n := q.GetObjects(), uint64(after.View().Len()); limit > 0 && n > max(limit, uint64(before.View().Len())) {
		return overQuota(after.ID(), "objects", limit, n)
	}
	if limit := q.GetBytes(); limit > 0 && after.Bytes() > max(limit, before.Bytes()) {
		return overQuota(after.ID(), "bytes", limit, after.Bytes())
	}
	return nil
}

// allowsRawResources reports whether an owner, or with "" anybody, may write xds_resources in a group. If the quota does not say, that
// is so while the owner has some there: an earlier release or a template has put them in.
func (s *Service) allowsRawResources(g *state.Group, owner string) bool {
	if q := s.quotaOf(g.ID()); q != nil && q.DenyXdsResources != nil {
		return !q.GetDenyXdsResources()
	}
	for _, side := range []state.View{g.View(), g.Stable().View()} {
		for e := range side.All(musterv1.Kind_KIND_XDS_RESOURCE) {
			if e.Owner() == owner {
				return true
			}
		}
	}
	return s.cfg.AllowXDSResources
}

// checkRawResources refuses a transaction that creates or changes an xds_resource in a group that is
// denied them. Stored ones stay served, and can be deleted.
func (s *Service) checkRawResources(e *evaluation, changes []state.Change) error {
	for _, c := range changes {
		if writesRawResource(c) && !e.tx.copiesTemplate && !s.allowsRawResources(e.before, c.After.Owner()) {
			return &quotaError{group: e.before.ID(), text: fmt.Sprintf("is denied xds_resources, and the transaction creates or changes %s; "+
				"leave it out, or have an admin of all groups allow them with `muster group quota %s --deny-xds-resources=false`", c.Key, e.before.ID())}
		}
	}
	return nil
}

func writesRawResource(c state.Change) bool {
	return c.Key.Kind == musterv1.Kind_KIND_XDS_RESOURCE && c.After != nil && c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
}

// checkRawRestorer refuses a rollback or revert that restores an xds_resource, for a caller whose rules do not include that kind. back
// returns the changes that the request may make. The leader does not know the caller's rules.
func (s *Service) checkRawRestorer(ctx context.Context, group, owner string, back func(*state.Group) []state.Change) error {
	caller, known := auth.FromContext(ctx)
	if !known || caller.EditsAllGroups() {
		return nil
	}
	g, err := s.readGroup(ctx, group, false)
	if err != nil || caller.Allows(auth.WriteXDSResources, g.Meta()) {
		return err
	}
	for _, c := range back(g) {
		if writesRawResource(c) && otherOwner(owner, c.Before, c.After) == "" {
			return status.Errorf(codes.PermissionDenied, "restoring %s requires role editor or the rule write:xds_resource", c.Key)
		}
	}
	return nil
}

// checkNewCode refuses an object with source that its earlier version lacks, in a group that is denied code. Both may be nil.
// Stored code stays served, and its plugins can get new users.
func (s *Service) checkNewCode(group string, r, before *musterv1.Resource) error {
	if len(loader.NewSources(r, before)) == 0 || !s.quotaOf(group).GetDenyCode() {
		return nil
	}
	return &quotaError{group: group, text: fmt.Sprintf("is denied code, and the transaction adds or changes the code of %s; "+
		"leave it out, or have an admin of all groups allow code with `muster group quota %s --deny-code=false`", resource.KeyOf(r), group)}
}

// countChange counts a change of a group, or refuses it.
func (s *Service) countChange(group string) error {
	if limit := s.quotaOf(group).GetChangesPerMinute(); limit > 0 {
		if wait := s.rates.take(group, limit, s.cfg.Now()); wait > 0 {
			return &quotaError{group: group, text: fmt.Sprintf("has a quota of %d changes per minute, which is currently exhausted", limit), wait: wait}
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
