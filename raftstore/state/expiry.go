package state

import (
	"iter"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// DropsExpired reports whether a command deletes the records of its kind that have expired by its time.
func DropsExpired(cmd *musterv1.Command) bool {
	keys := cmd.GetChangeApiKeys()
	return cmd.GetAddAudit() != nil || cmd.GetChangeJoining().GetCreateToken() != nil || cmd.GetReadmit() != nil ||
		keys.GetCreate() != nil || keys.GetRotate() != nil
}

// DropsEarly reports whether a command would delete a record that has not expired by now, because its own time is
// later. It is not part of the state machine.
func (s *State) DropsEarly(cmd *musterv1.Command, now time.Time) bool {
	at := cmd.GetTime().AsTime()
	if !DropsExpired(cmd) || !at.After(now) {
		return false
	}
	for end := range s.expiries(cmd, now) {
		if end.After(now) && !end.After(at) {
			return true
		}
	}
	return false
}

// expiries yields when the records expire that a command of [DropsExpired] may delete. Of the audit log it yields
// only the first after now.
func (s *State) expiries(cmd *musterv1.Command, now time.Time) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		switch cmd.GetCommand().(type) {
		case *musterv1.Command_AddAudit:
			batches := s.audit.batches.Root().Iterator()
			batches.SeekLowerBound(sequenceKey(uint64(max(now.Add(-MaxAuditAge).UnixNano()+1, 0))))
			if _, b, found := batches.Next(); found {
				yield(time.Unix(0, int64(b.GetPosition())).Add(MaxAuditAge))
			}
		case *musterv1.Command_ChangeJoining:
			for t := range s.JoinTokens() {
				if JoinTokenWorks(t, now) && !yield(t.GetExpiresAt().AsTime()) {
					return
				}
			}
		case *musterv1.Command_ChangeApiKeys:
			for k := range s.APIKeys() {
				if k.GetExpiresAt() != nil && !yield(k.GetExpiresAt().AsTime()) {
					return
				}
			}
		case *musterv1.Command_Readmit:
			for _, r := range s.joining.readmissions() {
				if !yield(r.GetUntil().AsTime()) {
					return
				}
			}
		}
	}
}
