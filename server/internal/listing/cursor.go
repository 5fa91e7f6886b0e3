package listing

import (
	"time"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// maxEdits is how many changed resources an index takes one by one. For more it is built again.
const maxEdits = 1000

// cursor is the revision of a group that an index describes. The zero value belongs to no group.
type cursor struct {
	// created and epoch identify the line of revisions.
	created         time.Time
	epoch, revision uint64
}

func cursorOf(g *state.Group) cursor {
	return cursor{g.Meta().GetCreatedAt().AsTime(), g.Epoch(), g.Revision()}
}

func (c cursor) onLineOf(g *state.Group) bool {
	return c.epoch == g.Epoch() && c.created.Equal(g.Meta().GetCreatedAt().AsTime())
}

// isAhead reports whether g is older than the cursor, as when a concurrent call had a newer state.
func (c cursor) isAhead(g *state.Group) bool { return c.onLineOf(g) && c.revision > g.Revision() }

// changed returns the keys of what changed between the cursor and g, with duplicates. It is false if they are
// unknown, or too many.
func (c cursor) changed(g *state.Group) (keys []resource.Key, known bool) {
	if !c.onLineOf(g) || c.isAhead(g) {
		return nil, false
	}
	for revision := c.revision + 1; revision <= g.Revision(); revision++ {
		info, kept := g.RevisionInfo(revision)
		if !kept || len(keys)+len(info.GetChanges()) > maxEdits {
			return nil, false
		}
		for _, change := range info.GetChanges() {
			keys = append(keys, resource.KeyFromProto(change.GetKey()))
		}
	}
	return keys, true
}
