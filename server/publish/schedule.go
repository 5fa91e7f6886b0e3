package publish

import (
	"context"
	"runtime"
	"sync"

	"github.com/musterhq/muster/raftstore/state"
)

// maxCompilations bounds the groups that are published at once, and likewise the trials. It exceeds
// the number of cores, so that a quick compilation shares the processor with slow ones instead of
// waiting for them.
func maxCompilations() int { return max(16, 2*runtime.GOMAXPROCS(0)) }

// scheduler publishes each changed group on a goroutine that ends with the publication. A group has
// at most one, and its later states replace each other while it waits. Only Run uses it.
type scheduler struct {
	// publish makes a state the served one; nil stands for a deleted group.
	publish func(id string, next *state.Group)

	scanned *state.State
	tasks   map[string]*task // by group id
	queue   []*task          // those that wait for a goroutine, oldest first
	running int
	done    chan *task // its capacity bounds running
	workers sync.WaitGroup
}

// task is the scheduler's view of a group.
type task struct {
	id string
	// wanted is the newest state, and taken the one that was last given to a goroutine.
	wanted, taken *state.Group
	active        bool // queued or running
	initial       bool // the group existed at the start and has not been published since
}

// run publishes the states that the store has after each wake until ctx ends, and then waits for
// the running publications. It calls ready once all groups of the first state are published.
func (s *scheduler) run(ctx context.Context, store Store, wake <-chan struct{}, ready func()) {
	s.tasks, s.done = map[string]*task{}, make(chan *task, maxCompilations())
	defer s.workers.Wait()
	s.scan(store.State())
	initial := len(s.queue)
	for _, t := range s.queue {
		t.initial = true
	}
	ready = sync.OnceFunc(ready)
	for {
		if initial == 0 {
			ready()
		}
		s.start()
		select {
		case <-ctx.Done():
			return
		case <-wake:
			s.scan(store.State())
		case t := <-s.done:
			if t.initial {
				t.initial = false
				initial--
			}
			s.finish(t)
		}
	}
}

// scan queues every group that differs from the last scanned state.
func (s *scheduler) scan(st *state.State) {
	for id, next := range st.ChangedGroups(s.scanned) {
		t := s.tasks[id]
		if t == nil {
			t = &task{id: id}
			s.tasks[id] = t
		}
		s.want(t, next)
	}
	s.scanned = st
}

func (s *scheduler) want(t *task, next *state.Group) {
	if t.wanted = next; !t.active && t.wanted != t.taken {
		t.active = true
		s.queue = append(s.queue, t)
	}
}

// start gives queued groups the free goroutines.
func (s *scheduler) start() {
	for len(s.queue) > 0 && s.running < cap(s.done) {
		t := s.queue[0]
		s.queue[0], s.queue = nil, s.queue[1:]
		next := t.wanted
		t.taken = next
		s.running++
		s.workers.Go(func() {
			s.publish(t.id, next)
			s.done <- t
		})
	}
}

// finish queues a group again, behind the others, if it changed during its publication.
func (s *scheduler) finish(t *task) {
	s.running--
	t.active = false
	s.want(t, t.wanted)
	if !t.active && t.wanted == nil {
		delete(s.tasks, t.id)
	}
}
