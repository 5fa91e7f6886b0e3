package cli

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// startChangedGroup returns a group that keeps ten revisions, and whose r2 has changed route/cart.
func startChangedGroup(t *testing.T) sharedGroup {
	t.Helper()
	g := startSharedGroup(t)
	g.muster("group", "update", "default", "--history-limit", "10")
	g.muster("apply", "new.yaml", "-g", "default")
	return g
}

func TestRollback_ListsOnlyWhatItChanges(t *testing.T) {
	t.Parallel()
	g := startChangedGroup(t)
	var listed atomic.Int64
	g.server.afterCall.Store(new(func(_, resp any) {
		page, _ := resp.(*musterv1.ListResourcesResponse)
		listed.Add(int64(len(page.GetResources())))
	}))
	g.muster("rollback", "--to", "r1", "--yes", "-g", "default")
	if n := listed.Load(); n != 1 {
		t.Errorf("the rollback of one route listed %d objects", n)
	}
}

func TestRollback_MeetsWritesAroundItsPreview(t *testing.T) {
	t.Parallel()
	const (
		fix   = "routes: [{id: cart, name: cart, service_id: shop, uri: /fix}]"
		nodes = "upstreams: [{id: pods, labels: {muster/owner: team}, nodes: {'10.0.0.$n:80': 1}}]"
		notes = "upstreams: [{id: pods, labels: {muster/owner: team}, nodes: [], desc: write $n}]"
	)
	beforePreview := func(req any) bool { _, is := req.(*musterv1.GetGroupRequest); return is }
	afterPreview := func(req any) bool { _, is := req.(*musterv1.RollbackRequest); return is }
	for name, c := range map[string]struct {
		after  func(req any) bool
		writes string
		times  int
		kept   string // revisions
		code   int
		said   string
	}{
		"its route changes before the preview":     {beforePreview, fix, 1, "10", cmdline.ExitConflict, "route/cart was changed by bob"},
		"its route changes after the preview":      {afterPreview, fix, 1, "10", cmdline.ExitConflict, "route/cart was changed by bob"},
		"another owner's object changes":           {afterPreview, notes, 1, "10", cmdline.ExitOK, ""},
		"the history drops the revision it read":   {afterPreview, nodes, 20, "10", cmdline.ExitOK, ""},
		"the history drops the revision it wanted": {afterPreview, notes, 20, "4", cmdline.ExitNotFound, "muster history"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := startChangedGroup(t)
			g.muster("group", "update", "default", "--history-limit", c.kept)
			g.bobWrites(nodes)(nil)
			bob := g.bobWrites(c.writes)
			write := sync.OnceFunc(func() {
				for range c.times {
					bob(nil)
				}
			})
			g.server.afterCall.Store(new(func(req, _ any) {
				if c.after(req) {
					write()
				}
			}))
			code, _, said := run(t, g.dir, g.vars, "rollback", "--to", "r1", "--yes", "-g", "default")
			if restored := strings.Contains(g.muster("dump", "-g", "default"), "/old"); code != c.code || restored != (code == cmdline.ExitOK) || !strings.Contains(said, c.said) {
				t.Errorf("exit code %d, restored: %v\n%s", code, restored, said)
			}
		})
	}
}
