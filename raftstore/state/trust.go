package state

import (
	"bytes"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// SharesHistory reports whether a backup is of this cluster, or of one whose backup this cluster has
// restored: whether both hold a record that was created by the same command. The CA is no evidence,
// because a new cluster can be started from the same CA files.
func (s *State) SharesHistory(backup *State) bool {
	for g := range backup.Groups() {
		if s.sameGroup(backup, g.ID()) {
			return true
		}
	}
	for k := range backup.APIKeys() {
		if own, found := s.apiKeys.Get(k.GetSha256()); found && k.CreatedAt != nil && proto.Equal(own.GetCreatedAt(), k.GetCreatedAt()) {
			return true
		}
	}
	for t := range backup.JoinTokens() {
		if _, found := s.joining.tokens.Get(t.GetSha256()); found {
			return true
		}
	}
	for b := range backup.Audit() {
		if own, found := s.audit.batches.Get(sequenceKey(b.GetPosition())); found && bytes.Equal(own.GetId(), b.GetId()) {
			return true
		}
	}
	shared := false
	backup.requests.byKey.Root().Walk(func(key []byte, _ *remembered) bool {
		_, shared = s.requests.byKey.Get(key)
		return shared
	})
	return shared
}

// sameGroup reports whether both states have a group with this id, created at the same time.
func (s *State) sameGroup(other *State, id string) bool {
	a, inA := s.groups.Get([]byte(id))
	b, inB := other.groups.Get([]byte(id))
	return inA && inB && proto.Equal(a.meta.GetCreatedAt(), b.meta.GetCreatedAt())
}

// WithTrustOf returns the backup s as it is restored over current, with the CA record ca.
//
// Revocations of both apply. A revoked API key or join token leaves no record, so a cluster that shares
// the backup's history keeps its own and takes none from the backup. Any other cluster has those of
// both, and marks the backup's as imported: a later backup that lacks one of them has revoked it.
// Readmissions never come from the backup, because they may have been ended since. Credentials of
// another group with the id of a restored one lose their access. Groups keep their key shards, and
// the certificates from ACME issuers.
func (s *State) WithTrustOf(current *State, ca *musterv1.ClusterAuthority, now time.Time) *State {
	m := trustMerge{
		backup: s, current: current, savedAt: s.lastRecorded(), reused: current.reusedIDs(s),
		imports: !current.SharesHistory(s),
	}
	revocations := slices.Clone(current.Revoked().All())
	for id, since := range m.reused {
		if !since.IsZero() {
			until := slices.MaxFunc([]time.Time{now, since, current.lastAdmission()}, time.Time.Compare) // the clocks of servers differ
			revocations = append(revocations, &musterv1.Revocation{Group: id, Since: timestamppb.New(since), At: timestamppb.New(until), By: "muster"})
		}
	}
	next := s.withKeyShardsOf(current).withACMEOf(current).WithAuthority(ca).WithRevoked(revocations...)
	next.joining.readmitted = new(slices.DeleteFunc(slices.Clone(current.joining.readmissions()), func(r *musterv1.Readmission) bool { return !m.remains(r.GetGroup()) }))
	next.apiKeys = m.keys(now)
	next = next.withTokens(m.tokens(ca))
	if admitted := later(s.lastAdmission(), current.lastAdmission()); next.lastAdmission().Before(admitted) {
		next, _ = next.Apply(admissionMark(admitted))
	}
	return next
}

// trustMerge decides which API keys and join tokens a restore leaves.
type trustMerge struct {
	backup, current *State
	savedAt         time.Time            // not after the backup was saved
	reused          map[string]time.Time // see reusedIDs
	imports         bool                 // the backup is another cluster's
}

// remains reports whether a current group, or the absence of one, is the same after the restore.
func (m trustMerge) remains(group string) bool {
	return group == "" || m.backup.sameGroup(m.current, group)
}

func (m trustMerge) keys(now time.Time) *radix.Tree[*musterv1.ApiKey] {
	keys := radix.New[*musterv1.ApiKey]().Txn()
	for k := range m.backup.APIKeys() {
		if m.imports {
			k = proto.CloneOf(k)
			k.Imported = true
		}
		if m.imports || (k.GetInFiles() && !APIKeyWorks(k, now)) { // its copies in files must not work
			keys.Insert(k.GetSha256(), k)
		}
	}
	for k := range m.current.APIKeys() {
		saved, found := m.backup.apiKeys.Get(k.GetSha256())
		switch {
		case !found && k.GetImported() && !k.GetInFiles() && !k.GetCreatedAt().AsTime().After(m.savedAt):
			continue
		case found && m.imports && !endsFirst(k, saved):
			continue
		case found && saved.GetRevoked():
			k = saved
		case found && !k.GetRevoked() && endsFirst(saved, k):
			k = proto.CloneOf(k)
			k.ExpiresAt = saved.GetExpiresAt()
		}
		if k = withoutReused(k, saved, m.reused); k != nil {
			keys.Insert(k.GetSha256(), k)
		}
	}
	return keys.Commit()
}

func (m trustMerge) tokens(ca *musterv1.ClusterAuthority) iter.Seq[*musterv1.JoinToken] {
	var tokens []*musterv1.JoinToken
	if m.imports {
		for t := range m.backup.tokensUnder(ca) {
			t = proto.CloneOf(t)
			t.Imported = true
			tokens = append(tokens, t)
		}
	}
	for t := range m.current.tokensUnder(ca) {
		saved, found := m.backup.joining.tokens.Get(t.GetSha256())
		if !m.remains(t.GetGroup()) || (!found && t.GetImported() && !t.GetCreatedAt().AsTime().After(m.savedAt)) {
			continue
		}
		if found && saved.GetUses() < t.GetUses() {
			t = proto.CloneOf(t)
			t.Uses = proto.Uint32(saved.GetUses())
		}
		tokens = append(tokens, t)
	}
	return slices.Values(tokens)
}

// lastRecorded returns the time of the newest audit record, API key or join token.
func (s *State) lastRecorded() time.Time {
	_, newest, _ := s.audit.batches.Root().Maximum()
	times := []time.Time{time.Unix(0, int64(newest.GetPosition()))}
	for k := range s.APIKeys() {
		times = append(times, k.GetCreatedAt().AsTime())
	}
	for t := range s.JoinTokens() {
		times = append(times, t.GetCreatedAt().AsTime())
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// endsFirst reports whether a is revoked, or expires before b stops working.
func endsFirst(a, b *musterv1.ApiKey) bool {
	return a.GetRevoked() || (a.ExpiresAt != nil && APIKeyWorks(b, a.GetExpiresAt().AsTime()))
}
