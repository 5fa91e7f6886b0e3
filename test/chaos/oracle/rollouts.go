package oracle

import (
	"fmt"
	"slices"
	"sync"
)

// Rollouts checks what data planes serve during rollouts. Each candidate is a number above all
// earlier ones, and 0 is the first configuration. The zero value is ready, and its methods are safe
// for concurrent use.
type Rollouts struct {
	mu         sync.Mutex
	candidates []candidate // the number of each is its index plus 1
	planes     map[string]*served
	violations []string
}

type candidate struct {
	cohort   []string
	everyone bool
	finished bool
}

// served is what one data plane has served since it last started.
type served struct {
	now int
	// dropped are the candidates that it replaced by an older configuration.
	dropped []int
}

// Next returns a new candidate, which only the given data planes may serve.
func (r *Rollouts) Next(cohort ...string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.candidates = append(r.candidates, candidate{cohort: cohort})
	return len(r.candidates)
}

// Allow lets more data planes serve a candidate, or all if it names none. Call it before the
// request that allows it, whose outcome may stay unknown.
func (r *Rollouts) Allow(n int, planes ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.candidates[n-1]
	c.cohort, c.everyone = append(c.cohort, planes...), c.everyone || len(planes) == 0
}

// Finished notes that the rollout of a candidate has finished, so no data plane may have dropped it.
func (r *Rollouts) Finished(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.candidates[n-1].finished = true
	for plane, s := range r.planes {
		if slices.Contains(s.dropped, n) {
			r.violate("data plane %s went back from candidate %d, whose rollout finished", plane, n)
		}
	}
}

// Saw notes what a data plane served. The calls for one data plane must be in order.
func (r *Rollouts) Saw(plane string, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n > 0 && !r.candidates[n-1].everyone && !slices.Contains(r.candidates[n-1].cohort, plane) {
		r.violate("data plane %s served candidate %d, whose cohort is %v", plane, n, r.candidates[n-1].cohort)
	}
	if r.planes == nil {
		r.planes = map[string]*served{}
	}
	s := r.planes[plane]
	if s == nil {
		s = &served{now: n}
		r.planes[plane] = s
	}
	if slices.Contains(s.dropped, n) {
		r.violate("data plane %s went back to candidate %d after its rollout had ended", plane, n)
	}
	if n < s.now {
		s.dropped = append(s.dropped, s.now)
		if r.candidates[s.now-1].finished {
			r.violate("data plane %s went back from candidate %d, whose rollout finished", plane, s.now)
		}
	}
	s.now = n
}

// Serving returns how many data planes served a configuration when they were last seen.
func (r *Rollouts) Serving(n int) (planes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.planes {
		if s.now == n {
			planes++
		}
	}
	return planes
}

// Forget is for a data plane that may go back: it has restarted from its cache, or the cluster was
// restored. It must still stay on its side.
func (r *Rollouts) Forget(plane string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.planes, plane)
}

// Restored forgets the order of everything so far, because a restore may have taken finishes back.
func (r *Rollouts) Restored() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.planes)
	for i := range r.candidates {
		r.candidates[i].finished = false
	}
}

func (r *Rollouts) violate(format string, args ...any) {
	if text := "rollout: " + fmt.Sprintf(format, args...); !slices.Contains(r.violations, text) {
		r.violations = append(r.violations, text)
	}
}

// Take returns the violations since the last call.
func (r *Rollouts) Take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken := r.violations
	r.violations = nil
	return taken
}
