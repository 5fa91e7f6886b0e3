package compile

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// Parallel calls task once for each number from 0 to n-1, and returns when all calls have ended, also if one panics. It calls task(0)
// on the caller's goroutine, and may make the other calls at the same time on any goroutine. Only task(0) can panic.
type Parallel func(n int, task func(i int))

// worker compiles single objects. It changes nothing of a transaction, so several can work at once, each on one goroutine.
type worker struct {
	view    state.View
	plugins *plugin.Plugins
	meter   *meter

	// The other fields remember results that depend only on the view.
	acceptance acceptance
	checked    map[resource.Key]resource.Problems // of obstacles
	upstreams  map[*musterv1.Upstream]*routeUpstream
}

func newWorker(v state.View, plugins *plugin.Plugins, m *meter) worker {
	return worker{v, plugins, m, newAcceptance(plugins), map[resource.Key]resource.Problems{}, map[*musterv1.Upstream]*routeUpstream{}}
}

const (
	// A task prepares taskItems items, which takes about a millisecond. A round has roundTasks tasks.
	taskItems, roundTasks = 16, 16
	roundItems            = taskItems * roundTasks
	// taskBudget bounds what a task builds under a limit, in bytes. Two rounds exist at a time, so a refusal costs up to 16 MiB more.
	taskBudget = 512 << 10
)

// prepared is an item that was prepared ahead of its turn.
type prepared[T any] struct {
	value T
	done  bool
	// peak and drafts are those of the meter that counted the item.
	peak   int64
	drafts []draft
}

// inOrder has the effect of apply(i, prepare(&t.worker, i)) for each i from 0 to n-1. prepare may read only the worker and
// immutable values, and its meter may only plan and expect.
//
// With a Parallel, other workers prepare one round of items while the transaction applies the round before. An item that
// they give up, or that would meet the limit, is prepared again in its turn. So refusals and panics are the same too.
func inOrder[T any](t *txn, n int, prepare func(w *worker, i int) T, apply func(i int, value T)) {
	parallel := t.from.fixed.parallel
	if parallel == nil || n <= 2*taskItems {
		for i := range n {
			apply(i, prepare(&t.worker, i))
		}
		return
	}
	workers := make([]worker, min(roundTasks, (n+taskItems-1)/taskItems))
	for i := range workers {
		workers[i] = newWorker(t.view, t.plugins, nil)
	}
	var ready []prepared[T] // the items from start-roundItems on
	ctx := t.meter.ctx
	for start := 0; start < n+roundItems; start += roundItems {
		next := make([]prepared[T], max(0, min(roundItems, n-start)))
		parallel(1+(len(next)+taskItems-1)/taskItems, func(task int) {
			if task > 0 {
				w, first := &workers[task-1], (task-1)*taskItems
				w.meter = &meter{ctx: ctx, limit: taskBudget}
				prepareAhead(w, next[first:min(first+taskItems, len(next))], start+first, prepare)
				return
			}
			for j, item := range ready {
				i := start - roundItems + j
				if !item.done || !t.meter.adopt(item.peak, item.drafts) {
					item.value = prepare(&t.worker, i)
				}
				apply(i, item.value)
			}
		})
		ready = next
	}
}

// prepareAhead fills in items, of which the first has the number first, until the worker's meter or a panic ends that.
func prepareAhead[T any](w *worker, items []prepared[T], first int, prepare func(*worker, int) T) {
	defer func() { _ = recover() }() // the transaction prepares the item again, and meets the cause itself
	for i := range items {
		value := prepare(w, first+i)
		m := w.meter
		items[i] = prepared[T]{value, true, m.peak, m.drafts}
		*m = meter{ctx: m.ctx, limit: m.limit, built: m.built + m.peak}
	}
}

// adopt takes over the drafts of another meter, unless the work that the other has counted would have ended the transaction.
func (m *meter) adopt(peak int64, drafts []draft) bool {
	if !m.hasRoom(peak) {
		return false
	}
	for _, d := range drafts {
		m.plan(d.object, d.size)
	}
	return true
}
