package admin

import (
	"bytes"
	"fmt"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file has the rule of expected_objects: a write conflicts only with changes of its own objects.

// expectingRequest is a commit or a rollback.
type expectingRequest interface {
	GetExpectedRevision() uint64
	GetExpectedObjects() *musterv1.ExpectedObjects
}

// objectsWithoutRevision refuses a request whose expected objects have no revision to be compared at.
func objectsWithoutRevision() violation {
	return violation{"expected_objects", resource.CodeRequired, "needs expected_revision", "set it to the revision at which the objects were read"}
}

// expectedObjects returns the revisions that a request expects of its objects; nil if the group's revision decides.
func expectedObjects(g *state.Group, req expectingRequest) map[resource.Key]uint64 {
	read := req.GetExpectedRevision()
	if req.GetExpectedObjects() == nil || read >= g.Revision() || rolloutUndoneSince(g, read) {
		return nil
	}
	revisions := map[resource.Key]uint64{}
	for _, object := range req.GetExpectedObjects().GetObjects() {
		revisions[resource.KeyFromProto(object.GetKey())] = object.GetRevision()
	}
	return revisions
}

// expectedRevision returns the revision that the group must have for a request; nil if its expected objects make that
// unnecessary. changes are the request's, with their secrets restored.
func expectedRevision(g *state.Group, req *musterv1.CommitRequest, changes []*musterv1.Change) (*uint64, error) {
	revisions := expectedObjects(g, req)
	if revisions == nil {
		return req.ExpectedRevision, nil
	}
	for _, change := range changes {
		key := plan.Key(change)
		stored, exists := g.View().Get(key)
		if !exists {
			if revisions[key] != 0 {
				return nil, changedSince(g, key, nil)
			}
			continue
		}
		affected := []*state.Entry{stored}
		if change.GetPut() == nil {
			affected = append(affected, g.View().Children(key)...)
		}
		for _, e := range affected {
			if e.Revision != revisions[e.Key] && !storesSame(e, change.GetPut()) {
				return nil, changedSince(g, e.Key, e)
			}
		}
	}
	return nil, nil
}

// checkRollback fails if a rollback changes an object that does not have its expected revision.
func checkRollback(g *state.Group, rollback *musterv1.CommitCommand, revisions map[resource.Key]uint64) error {
	result, err := state.Preview(g, rollback, "", nil)
	if err != nil {
		return nil //nolint:nilerr // the evaluation reports it, with the fields at fault
	}
	for _, c := range result.Changes {
		asExpected := (c.Before == nil && revisions[c.Key] == 0) || (c.Before != nil && c.Before.Revision == revisions[c.Key])
		if _, listed := revisions[c.Key]; c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED && (!listed || !asExpected) {
			return changedSince(g, c.Key, c.Before)
		}
	}
	return nil
}

// changedSince returns the conflict over an object. stored is nil if it was deleted.
func changedSince(g *state.Group, key resource.Key, stored *state.Entry) error {
	if stored == nil {
		return fmt.Errorf("group %q: %s %w: it was deleted", g.ID(), key, errPrecondition)
	}
	return fmt.Errorf("group %q: %s %w, by %s at r%d", g.ID(), key, errPrecondition, stored.Author, stored.Revision)
}

// rolloutUndoneSince reports whether a rollout that ran at a revision has ended without finishing. A writer that read its
// staged objects has left out those that seemed equal, so it must compare again.
func rolloutUndoneSince(g *state.Group, revision uint64) bool {
	undone := false
	for r, end := range g.EndedRollouts() {
		if end.GetRollout().GetReplaced() == nil { // otherwise it shares the fate of its replacement
			undone = r.GetState() != musterv1.RolloutState_ROLLOUT_STATE_FINISHED
		}
		if r.GetId() <= revision {
			return undone && r.GetEndedRevision() > revision
		}
	}
	return false
}

// storesSame reports whether a put, which may be nil, would leave an object unchanged.
func storesSame(e *state.Entry, put *musterv1.Resource) bool {
	return put != nil && bytes.Equal(resource.Digest(e.Resource), resource.Digest(put))
}
