package state

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// auditDelay bounds how much later than its command an audit record is dated.
const auditDelay = time.Minute

// reusedIDs returns the ids of the backup's groups that s has given to another group since. Each maps to the
// time from which certificates for the id are not the backup's group's, or to zero if there are none.
func (s *State) reusedIDs(backup *State) map[string]time.Time {
	records := map[string][]*musterv1.AuditRecord{}
	for g := range backup.Groups() {
		if !s.sameGroup(backup, g.ID()) {
			records[g.ID()] = nil
		}
	}
	if len(records) == 0 {
		return nil
	}
	for _, batch := range s.audit.all() {
		var decoded musterv1.AuditRecords
		_ = proto.Unmarshal(batch.GetRecords(), &decoded) // an unreadable batch is like one that has expired
		for _, r := range decoded.GetRecords() {
			if of, wanted := records[r.GetGroup()]; wanted && r.GetResult() == "ok" {
				records[r.GetGroup()] = append(of, r)
			}
		}
	}
	reused := map[string]time.Time{}
	for id, of := range records {
		g, _ := backup.groups.Get([]byte(id))
		if since, found := s.reusedSince(g, of); found {
			reused[id] = since
		}
	}
	return reused
}

// reusedSince is reusedIDs for one group that s lacks, given the audit records of its id. Only those show a
// group that has been deleted again.
func (s *State) reusedSince(g *Group, records []*musterv1.AuditRecord) (since time.Time, reused bool) {
	created := g.meta.GetCreatedAt().AsTime()
	settled := created // an earlier restore has handled everything until then
	for _, r := range s.Revoked().All() {
		if r.GetGroup() == g.ID() && r.Since != nil && r.GetAt().AsTime().After(settled) {
			settled = r.GetAt().AsTime()
		}
	}
	times := func(action string) (all []time.Time) {
		for _, r := range records {
			if r.GetAction() == action && r.GetAt().AsTime().After(settled) {
				all = append(all, r.GetAt().AsTime())
			}
		}
		return all
	}
	var starts []time.Time
	deletions := times("delete-group")
	for _, at := range times("create-group") {
		if i := slices.IndexFunc(deletions, at.After); i >= 0 {
			starts = append(starts, deletions[i])
		} else if at.After(created.Add(auditDelay)) { // not the record of g itself
			starts = append(starts, at)
		}
	}
	other, exists := s.groups.Get([]byte(g.ID()))
	if exists && other.meta.GetCreatedAt().AsTime().After(created) {
		starts = append(starts, other.meta.GetCreatedAt().AsTime())
	} else if exists { // g already refuses certificates for tokens that are older than itself
		for t := range s.JoinTokens() {
			if at := AdmittedAt(t); t.GetGroup() == g.ID() && at.After(created) {
				starts = append(starts, at)
			}
		}
		for _, at := range times("create-join-token") {
			starts = append(starts, at.Add(-auditDelay))
		}
	}
	if len(starts) == 0 {
		return time.Time{}, exists
	}
	return slices.MinFunc(starts, time.Time.Compare), true
}

// withoutReused returns an API key without the reused ids that its copy in the backup, if any, does not
// name. It returns nil if the key is to be deleted.
func withoutReused(k, saved *musterv1.ApiKey, reused map[string]time.Time) *musterv1.ApiKey {
	foreign := func(id string) bool {
		_, found := reused[id]
		return found && !slices.Contains(saved.GetGrant().GetGroups(), id)
	}
	if !slices.ContainsFunc(k.GetGrant().GetGroups(), foreign) {
		return k
	}
	k = proto.CloneOf(k)
	if k.Grant.Groups = slices.DeleteFunc(k.Grant.Groups, foreign); len(k.Grant.Groups) > 0 {
		return k
	}
	if k.GetInFiles() {
		return revokedInFiles(k)
	}
	return nil
}
