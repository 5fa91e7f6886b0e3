package state

import (
	"cmp"
	"crypto/sha256"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// NeedsOrder reports whether a command must pass through [State.Order] before it is logged.
func NeedsOrder(cmd *musterv1.Command) bool {
	changesGroups := cmd.GetCreateGroup() != nil || cmd.GetDeleteGroup() != nil
	changesJoining := cmd.GetChangeJoining() != nil && cmd.GetChangeJoining().GetUseToken() == nil
	return cmd.GetRevokeCertificates() != nil || changesGroups || changesJoining
}

// Order prepares a command that directly follows s in the log. A certificate states when its holder was
// admitted, and servers and relays compare that with the times of revocations and of its group's creation.
// Those times come from different clocks, so Order advances the command's until it agrees with the log. A
// join token gets admitted_at instead, because its command drops the tokens that have expired by its time.
//
// It returns the command to log, which is cmd itself if its time is right, and the state afterwards. mark,
// unless nil, must follow in the same entry. Order is not part of the state machine: servers of every level
// apply both commands alike.
func (s *State) Order(cmd *musterv1.Command) (ordered, mark *musterv1.Command, next *State) {
	admitted := s.lastAdmission()
	if earliest := s.earliestTime(cmd, admitted); cmd.GetTime().AsTime().Before(earliest) {
		cmd = proto.CloneOf(cmd)
		if t := cmd.GetChangeJoining().GetCreateToken(); t != nil {
			t.AdmittedAt = timestamppb.New(earliest)
		} else {
			if g := cmd.GetCreateGroup(); g != nil {
				g.RequestedAt = cmd.GetTime()
			}
			cmd.Time = timestamppb.New(earliest)
		}
	}
	next, result := s.Apply(cmd)
	if result.Err != nil || result.Replayed || s.Authority() == nil {
		return cmd, nil, next
	}
	if cmd.GetDeleteGroup() != nil {
		admitted = later(admitted, result.Group.GetCreatedAt().AsTime())
	}
	if next.lastAdmission().Before(admitted) {
		mark = admissionMark(admitted)
		next, _ = next.Apply(mark)
	}
	return cmd, mark, next
}

// earliestTime returns the earliest time that a command may have. admitted is s.lastAdmission().
func (s *State) earliestTime(cmd *musterv1.Command, admitted time.Time) time.Time {
	if r := cmd.GetRevokeCertificates(); r != nil {
		for g := range s.Groups() { // no certificate states an admission before its group's creation
			if r.GetGroup() == "" || r.GetGroup() == g.ID() {
				admitted = later(admitted, g.meta.GetCreatedAt().AsTime())
			}
		}
		if r.GetRole() == musterv1.JoinRole_JOIN_ROLE_SERVER { // the first server had no token
			admitted = later(admitted, s.lastRecorded())
		}
		return admitted
	}
	if g := cmd.GetCreateGroup(); g != nil { // certificates of a deleted group must not fit this one
		return admitted.Add(time.Nanosecond)
	}
	var earliest time.Time // a token follows the revocations that concern it
	if t := cmd.GetChangeJoining().GetCreateToken(); t != nil {
		for _, r := range s.Revoked().All() {
			if (r.GetGroup() == "" || r.GetGroup() == t.GetGroup()) && (r.GetId() == "" || r.GetRole() == t.GetRole()) {
				earliest = later(earliest, r.GetAt().AsTime().Add(time.Nanosecond))
			}
		}
	}
	return earliest
}

// AdmittedAt returns the time of admission that a join token gives its certificates.
func AdmittedAt(t *musterv1.JoinToken) time.Time {
	return later(t.GetCreatedAt().AsTime(), t.GetAdmittedAt().AsTime())
}

// ExistsSince returns when the group was created, for comparisons with what the servers' clocks have dated.
// Its created_at is for comparisons with admissions, and [State.Order] may have moved it into the future.
func (g *Group) ExistsSince() time.Time {
	return cmp.Or(g.meta.GetRequestedAt(), g.meta.GetCreatedAt()).AsTime()
}

// lastAdmission returns the latest [AdmittedAt] of any join token, even one that is gone.
func (s *State) lastAdmission() (last time.Time) {
	for t := range s.JoinTokens() {
		at := AdmittedAt(t)
		if t.GetRole() == musterv1.JoinRole_JOIN_ROLE_UNSPECIFIED && t.Uses != nil && t.GetUses() == 0 {
			at = t.GetExpiresAt().AsTime() // see admissionMark
		}
		last = later(last, at)
	}
	return last
}

// admissionMark returns a command that keeps the time of the last admission when its token is removed. The
// mark is a join token without a role or uses: every snapshot format stores it, and no server accepts or
// lists it. It has the time as its expiry, because a command with that time could drop tokens that work.
func admissionMark(at time.Time) *musterv1.Command {
	hash := sha256.Sum256([]byte(at.UTC().Format(time.RFC3339Nano)))
	return &musterv1.Command{
		Author: "muster", Time: &timestamppb.Timestamp{},
		Command: &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{
			Change: &musterv1.ChangeJoiningCommand_CreateToken{
				CreateToken: &musterv1.JoinToken{Sha256: hash[:], Uses: proto.Uint32(0), ExpiresAt: timestamppb.New(at)},
			},
		}},
	}
}

func later(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}
