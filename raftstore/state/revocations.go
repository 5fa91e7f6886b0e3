package state

import (
	"fmt"

	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxRevocations bounds the revocations of one group. It is part of the state machine.
const maxRevocations = 1000

// Revoked returns whose certificates are revoked. It is the same pointer until that changes.
func (s *State) Revoked() *revoked.List { return s.joining.revoked }

// WithRevoked returns the state with more revocations.
func (s *State) WithRevoked(more ...*musterv1.Revocation) *State {
	next := *s
	next.joining.revoked = s.Revoked().With(more...)
	return &next
}

func (s *State) revoke(r *musterv1.Revocation, cmd *musterv1.Command) (*State, Result) {
	r.At, r.By = cmd.GetTime(), cmd.GetAuthor()
	next, inGroup := s.WithRevoked(r), 0
	for _, other := range next.Revoked().All() {
		if other.GetGroup() == r.GetGroup() {
			inGroup++
		}
	}
	if r.GetGroup() != "" && inGroup > maxRevocations {
		return s, Result{Err: &InvalidError{"id", fmt.Sprintf("the group already has %d revocations: revoke all of its certificates, which replaces them", maxRevocations)}}
	}
	return next, Result{}
}
