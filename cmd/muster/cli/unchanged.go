package cli

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// reachTimeout bounds the wait for a server before problems in files are reported without it.
const reachTimeout = 3 * time.Second

// readForGroup is readSource for files that are compared with the group. Checks apply to changed
// objects only: one that the group already stores passes, even if this version would refuse it.
func (a *app) readForGroup(ctx context.Context, args []string) (*source, error) {
	return a.read(args, sync.OnceValue(func() []*musterv1.StoredResource { return a.storedDigests(ctx) }))
}

// storedDigests lists the objects of the group. It returns none if that fails, so that the problems
// in the files are reported instead.
func (a *app) storedDigests(ctx context.Context) []*musterv1.StoredResource {
	c, err := a.connect()
	if err != nil {
		return nil
	}
	defer c.close()
	reach, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	if _, err := c.revisionOf(reach); err != nil {
		return nil
	}
	stored, _, err := c.digests(ctx, 0)
	if err != nil {
		return nil
	}
	return stored
}

// tolerate turns the problems of objects that the group stores unchanged into warnings. It asks the
// server only if an object is refused.
func (s *source) tolerate(problems resource.Problems) resource.Problems {
	if refused, _ := problems.Warnings(); len(refused) == 0 || s.stored == nil {
		return problems
	}
	stored := plan.ByKey(s.stored())
	unchanged := map[resource.Key]bool{}
	for _, r := range s.resources {
		key := resource.KeyOf(r)
		// An older server lists masked objects instead of digests.
		sr := stored[key]
		unchanged[key] = sr != nil && (plan.Holds(sr, r) || sr.GetDigest() == nil && bytes.Equal(resource.Digest(r), resource.Digest(sr.GetResource())))
	}
	for i, p := range problems {
		problems[i].Warning = p.Warning || unchanged[p.Object]
	}
	return problems
}
