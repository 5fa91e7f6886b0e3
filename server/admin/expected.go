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

// expectedRevision returns the revision that the group must have for a request; nil if its expected objects make that
// unnecessary. changes are the request's, with their secrets restored.
func expectedRevision(g *state.Group, req *musterv1.CommitRequest, changes []*musterv1.Change) (*uint64, error) {
	read := req.GetExpectedRevision()
	if req.GetExpectedObjects() == nil || read >= g.Revision() || rolloutUndoneSince(g, read) {
		return req.ExpectedRevision, nil
	}
	revisions := map[resource.Key]uint64{}
	for _, object := range req.GetExpectedObjects().GetObjects() {
		revisions[resource.KeyFromProto(object.GetKey())] = object.GetRevision()
	}
	for _, change := range changes {
		key := plan.Key(change)
		stored, exists := g.View().Get(key)
		if !exists {
			if revisions[key] != 0 {
				return nil, fmt.Errorf("group %q: %s %w: it was deleted", g.ID(), key, errPrecondition)
			}
			continue
		}
		affected := []*state.Entry{stored}
		if change.GetPut() == nil {
			affected = append(affected, g.View().Children(key)...)
		}
		for _, e := range affected {
			if e.Revision != revisions[e.Key] && !storesSame(e, change.GetPut()) {
				return nil, fmt.Errorf("group %q: %s %w, by %s at r%d", g.ID(), e.Key, errPrecondition, e.Author, e.Revision)
			}
		}
	}
	return nil, nil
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
