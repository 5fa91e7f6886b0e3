package parallel

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func poolOf(cores int) *pool { return &pool{cores: func() int { return cores }} }

func TestRun_CallsEachTaskOnce(t *testing.T) {
	for _, n := range []int{0, 1, 2, 100} {
		calls := make([]int, n)
		Run(n, func(i int) { calls[i]++ })
		if slices.ContainsFunc(calls, func(n int) bool { return n != 1 }) {
			t.Errorf("calls of %d tasks: %v", n, calls)
		}
	}
}

// gate holds tasks until it lets them go.
type gate struct {
	waiting atomic.Int32
	pass    chan struct{}
}

func (g *gate) task(int) {
	g.waiting.Add(1)
	<-g.pass
	g.waiting.Add(-1)
}

func (g *gate) expect(t *testing.T, when string, want int32) {
	t.Helper()
	synctest.Wait()
	if got := g.waiting.Load(); got != want {
		t.Errorf("%s: %d tasks run, want %d", when, got, want)
	}
}

func TestRun_TakesOnlyFreeCores(t *testing.T) {
	for _, c := range []struct {
		name                     string
		cores, occupied, callers int
		want                     int32
	}{
		{"one core", 1, 0, 1, 1},
		{"a caller that occupies nothing", 4, 0, 1, 4},
		{"a caller that occupies its core", 4, 1, 1, 4},
		{"other work", 4, 3, 1, 2},
		{"two callers", 4, 2, 2, 4},
		{"more callers than cores", 2, 3, 3, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, g := poolOf(c.cores), &gate{pass: make(chan struct{})}
			for range c.occupied {
				defer p.occupy()()
			}
			var callers sync.WaitGroup
			for range c.callers {
				callers.Go(func() { p.run(20, g.task) })
			}
			g.expect(t, c.name, c.want)
			close(g.pass)
			callers.Wait()
			if p.helpers != 0 {
				t.Errorf("%s: %d helpers still count", c.name, p.helpers)
			}
		})
	}
}

func TestRun_HelpersGiveWayAfterTheirTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, g := poolOf(2), &gate{pass: make(chan struct{})}
		defer p.occupy()()
		var caller sync.WaitGroup
		caller.Go(func() { p.run(20, g.task) })
		g.expect(t, "alone", 2)
		defer p.occupy()()
		g.pass <- struct{}{}
		g.pass <- struct{}{}
		g.expect(t, "beside other work", 1)
		close(g.pass)
		caller.Wait()
	})
}

func TestRun_WaitsForHelpersAfterAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, g, fail := poolOf(2), &gate{pass: make(chan struct{})}, make(chan struct{})
		var caller sync.WaitGroup
		caller.Go(func() {
			defer func() {
				if recover() == nil || g.waiting.Load() > 0 {
					t.Error("the panic is lost, or a task outlives the call")
				}
			}()
			p.run(20, func(i int) {
				if i == 0 {
					<-fail
					panic("the first task")
				}
				g.task(i)
			})
		})
		g.expect(t, "before the panic", 1)
		close(fail)
		g.expect(t, "after the panic", 1)
		g.pass <- struct{}{} // no further task begins
		caller.Wait()
	})
}
