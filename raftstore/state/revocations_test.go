package state

import (
	"strconv"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRevocations_AreBoundedForEachGroup(t *testing.T) {
	plane := func(group, id string) *musterv1.Revocation {
		return &musterv1.Revocation{Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: group, Id: id, At: at(0)}
	}
	revoke := func(r *musterv1.Revocation) *musterv1.Command {
		return &musterv1.Command{Time: at(1), Command: &musterv1.Command_RevokeCertificates{RevokeCertificates: r}}
	}
	var many []*musterv1.Revocation
	for i := range maxRevocations {
		many = append(many, plane("a", strconv.Itoa(i)))
	}
	s := New().WithRevoked(many...)
	fails(t, s, revoke(plane("a", "x")))
	s = do(t, s, revoke(plane("b", "x")))
	s = do(t, s, revoke(&musterv1.Revocation{Group: "a"}))
	if n := len(s.Revoked().All()); n != 2 {
		t.Errorf("%d revocations, want one for each group", n)
	}
}
