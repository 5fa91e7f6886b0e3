package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// tolerance is the share by which the last third's peak may exceed the middle third's.
const tolerance = 0.10

// measure is something that a process could accumulate.
type measure int

const (
	heap measure = iota
	descriptors
	goroutines
	series
	disk
	logBytes
	measures // their number
)

func (m measure) String() string {
	return [...]string{"Heap after GC, MB", "Descriptors", "Goroutines", "Series", "Disk, MB", "Log, bytes/cycle"}[m]
}

func (m measure) format(value float64) string {
	if m == heap || m == disk {
		return fmt.Sprintf("%.1f", value/1e6)
	}
	return fmt.Sprintf("%.0f", value)
}

// sample has the measures of one process. Envoy's disk and log are those of its agent.
type sample struct {
	name, role string
	values     map[measure]float64
}

// cycle is what was known at the end of a cycle.
type cycle struct {
	made    map[string]int // since the start
	samples []sample       // in the same order in each cycle
}

// result is a whole run, of at least three cycles.
type result struct {
	cycles   []cycle
	took     time.Duration
	requests int
	failed   []error
}

// growth compares the thirds of a run in one measure of one process.
type growth struct {
	middle, last float64 // the peaks
	bounded      float64 // what stated bounds that are not yet reached allow for
}

func (g growth) excessive() bool { return g.last > g.middle*(1+tolerance)+g.bounded }

// growthOf returns the growth of the process at an index of the samples; false if it has no such measure.
func (r *result) growthOf(process int, what measure) (growth, bool) {
	n := len(r.cycles)
	middle, last := r.cycles[n-2*(n/3):n-n/3], r.cycles[n-n/3:]
	peak := func(cycles []cycle) (highest float64) {
		for _, c := range cycles {
			highest = max(highest, c.samples[process].values[what])
		}
		return highest
	}
	end := last[len(last)-1]
	g := growth{middle: peak(middle), last: peak(last)}
	for _, b := range bounds() {
		if slices.Contains(b.roles, end.samples[process].role) {
			g.bounded += b.step[what] + b.cost[what]*(b.items(end.made)-b.items(middle[len(middle)-1].made))
		}
	}
	_, ok := end.samples[process].values[what]
	return g, ok
}

// failure returns everything that is wrong with the run, or nil.
func (r *result) failure() error {
	var errs []error
	for i, process := range r.cycles[0].samples {
		for what := range measures {
			switch g, ok := r.growthOf(i, what); {
			case g.excessive():
				errs = append(errs, fmt.Errorf("%s: %s: grew from %s to %s, of which stated bounds explain %s",
					process.name, what, what.format(g.middle), what.format(g.last), what.format(g.bounded)))
			case !ok && process.role != envoyRole:
				errs = append(errs, fmt.Errorf("%s: %s: is not exported", process.name, what))
			}
		}
	}
	if len(r.failed) > 0 {
		errs = append(errs, fmt.Errorf("%d of %d steady requests failed, the first with: %w", len(r.failed), r.requests, r.failed[0]))
	}
	return errors.Join(errs...)
}
