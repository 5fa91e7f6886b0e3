package state

import (
	"fmt"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxReadmissions bounds the readmissions of one group, and those without a group. It is part of the state
// machine.
const maxReadmissions = 1000

// Readmitted reports whether a holder may renew an expired certificate. It does not consider revocations.
func (s *State) Readmitted(role musterv1.JoinRole, group, id string, now time.Time) bool {
	return slices.ContainsFunc(s.joining.readmissions(), func(r *musterv1.Readmission) bool {
		named := r.GetId() == "" || (r.GetRole() == role && r.GetId() == id)
		return named && r.GetGroup() == group && now.Before(r.GetUntil().AsTime())
	})
}

// readmit replaces the readmission of a holder, and drops those that have ended.
func (s *State) readmit(r *musterv1.Readmission, now time.Time) (*State, Result) {
	if r.GetGroup() == "" && (r.GetId() == "" || r.GetRole() != musterv1.JoinRole_JOIN_ROLE_RELAY) {
		return s, Result{Err: &InvalidError{"group", "is required"}}
	}
	if g, found := s.Group(r.GetGroup()); r.GetGroup() != "" && (!found || g.ID() != r.GetGroup()) {
		return s, Result{Err: &InvalidError{"group", "does not exist"}}
	}
	next, inGroup := *s, 0
	var kept []*musterv1.Readmission
	next.joining.readmitted = &kept
	for _, other := range s.joining.readmissions() {
		sameGroup := other.GetGroup() == r.GetGroup()
		if !now.Before(other.GetUntil().AsTime()) || (sameGroup && other.GetRole() == r.GetRole() && other.GetId() == r.GetId()) {
			continue
		}
		kept = append(kept, other)
		if sameGroup {
			inGroup++
		}
	}
	if !now.Before(r.GetUntil().AsTime()) {
		return &next, Result{}
	}
	if inGroup >= maxReadmissions && r.GetId() != "" {
		return s, Result{Err: &InvalidError{"id", fmt.Sprintf("there are already %d readmissions: readmit all of a group, or wait until some end", maxReadmissions)}}
	}
	kept = append(kept, r)
	return &next, Result{}
}

// readmittedWithout returns the readmissions without those of a deleted group.
func (j joining) readmittedWithout(group string) []*musterv1.Readmission {
	return slices.DeleteFunc(slices.Clone(j.readmissions()), func(r *musterv1.Readmission) bool { return r.GetGroup() == group })
}

func (j joining) readmissions() []*musterv1.Readmission {
	if j.readmitted == nil {
		return nil
	}
	return *j.readmitted
}
