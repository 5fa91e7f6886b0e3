package admin

import (
	"cmp"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file puts display names into responses. The packages below write keys into their messages, and the names replace
// them here. The store and the fleet share what they return, so it is copied first.

// namesOf returns the names of a group's objects, for one call.
func namesOf(g *state.Group) display.Namer { return display.Namer(g.DisplayName).Cached() }

// namesWith returns the names of the objects that changes put, and of those in a group by id or name. The server
// need not have applied the changes.
func (s *Service) namesWith(group string, changes []*musterv1.Change) display.Namer {
	puts := display.Objects(changes, (*musterv1.Change).GetPut)
	if g, err := s.groupOf(group); err == nil {
		return puts.Or(g.DisplayName)
	}
	return puts
}

// namedStatus is toStatus with names in the messages. The fields of violations keep their ids.
func namedStatus(names display.Namer, err error) error {
	if err == nil {
		return nil
	}
	st := status.Convert(toStatus(err)).Proto()
	st.Message = names.In(st.GetMessage())
	for _, detail := range st.GetDetails() {
		bad := &errdetails.BadRequest{}
		if detail.UnmarshalTo(bad) != nil {
			continue
		}
		for _, v := range bad.GetFieldViolations() {
			v.Description = names.In(v.GetDescription())
			if hint := v.GetLocalizedMessage(); hint != nil {
				hint.Message = names.In(hint.GetMessage())
			}
		}
		_ = detail.MarshalFrom(bad) // it was just decoded; otherwise the detail stays as it is
	}
	return status.FromProto(st).Err()
}

// namedAnswer returns the answer to a transaction, which may be nil, with names.
func namedAnswer(names display.Namer, resp *musterv1.CommitResponse) *musterv1.CommitResponse {
	if resp == nil {
		return nil
	}
	named := shallowCopy(resp)
	named.Changes, named.Warnings = slices.Clone(resp.GetChanges()), slices.Clone(resp.GetWarnings())
	for i, c := range resp.GetChanges() {
		key := resource.KeyFromProto(c.GetKey())
		if !display.Derived(key) {
			continue
		}
		named.Changes[i] = &musterv1.ResourceChange{Result: c.GetResult(), Before: c.GetBefore(), After: c.GetAfter()}
		if body := cmp.Or(c.GetAfter(), c.GetBefore()); body != nil {
			named.Changes[i].Key = display.Key(body)
		} else {
			named.Changes[i].Key = names.Key(key)
		}
	}
	names = display.Changes(named.GetChanges()).Or(names)
	for i, w := range resp.GetWarnings() {
		named.Warnings[i] = namedWarning(names, w)
	}
	return named
}

func namedWarning(names display.Namer, w *musterv1.Warning) *musterv1.Warning {
	return &musterv1.Warning{
		Field: w.GetField(), FieldDisplayName: names.Instead(w.GetField()), Message: names.In(w.GetMessage()), Hint: names.In(w.GetHint()),
	}
}

// namePlanes names what data planes refuse or warn of. It modifies them, but not what they share.
func namePlanes(g *state.Group, planes []*musterv1.DataPlane) {
	names := namesOf(g)
	texts := map[string]string{} // a fleet has the same few
	in := func(text string) string {
		named, known := texts[text]
		if !known {
			named = names.In(text)
			texts[text] = named
		}
		return named
	}
	for _, dp := range planes {
		dp.Refusals, dp.Warnings = slices.Clone(dp.GetRefusals()), slices.Clone(dp.GetWarnings())
		for i, r := range dp.GetRefusals() {
			dp.Refusals[i] = namedRefusal(names, in, r)
		}
		for i, w := range dp.GetWarnings() {
			dp.Warnings[i] = in(w)
		}
	}
}

// namedRefusal replaces any names that a relay has sent. in is names.In.
func namedRefusal(names display.Namer, in func(string) string, r *musterv1.Refusal) *musterv1.Refusal {
	r = proto.CloneOf(r)
	r.Detail, r.ResourceDisplayName = in(r.GetDetail()), in(r.GetResourceName())
	if r.GetResourceDisplayName() == r.GetResourceName() {
		r.ResourceDisplayName = ""
	}
	nameKeys(names, r.GetObjects())
	return r
}

// nameKeys replaces the elements of a list.
func nameKeys(names display.Namer, keys []*musterv1.ResourceKey) {
	for i, key := range keys {
		keys[i] = names.Key(resource.KeyFromProto(key))
	}
}

// nameSummary names what the fleet has added to a summary.
func nameSummary(g *state.Group, summary *musterv1.GroupSummary) {
	names := display.Namer(g.DisplayName)
	for i, c := range summary.GetRefusals() {
		summary.Refusals[i] = &musterv1.RefusalCount{Group: c.GetGroup(), DataPlanes: c.GetDataPlanes(), Refusal: namedRefusal(names, names.In, c.GetRefusal())}
	}
}

// nameRollout names the staged objects, and those in the reasons and gates.
func nameRollout(g *state.Group, resp *musterv1.GetRolloutResponse) {
	names := display.Namer(g.DisplayName)
	if resp.GetRollout() != nil {
		r := shallowCopy(resp.GetRollout())
		r.Staged, r.Reason, r.Held = slices.Clone(r.GetStaged()), names.In(r.GetReason()), names.In(r.GetHeld())
		nameKeys(names, r.GetStaged())
		resp.Rollout = r
	}
	if resp.GetProgress() == nil {
		return
	}
	p := proto.CloneOf(resp.GetProgress())
	for _, gate := range p.GetGates() {
		gate.Route = names.In(gate.GetRoute())
	}
	for _, c := range p.GetChanges() {
		c.Key, c.Detail = names.Key(resource.KeyFromProto(c.GetKey())), names.In(c.GetDetail())
	}
	resp.Progress, p.Status = p, names.In(p.GetStatus())
}

// nameRecords names the objects in the audit records of older versions, as far as their groups still know them.
func nameRecords(st *state.State, records []*musterv1.AuditRecord) {
	names := map[string]display.Namer{}
	for _, r := range records {
		g, found := st.Group(r.GetGroup())
		if !found || g.ID() != r.GetGroup() || r.GetDisplayDetail() != "" {
			continue
		}
		if names[g.ID()] == nil {
			names[g.ID()] = namesOf(g)
		}
		r.DisplayDetail = names[g.ID()].Instead(r.GetDetail())
	}
}
