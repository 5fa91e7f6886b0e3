package main

import (
	"iter"
	"slices"
)

const (
	// pauseSamples is how often a long run has each fault of the table of pauses, on a LAN and at a distance.
	pauseSamples = 5
	// perRandomSchedule is small, so that a run ends soon after its time.
	perRandomSchedule = 10
)

// longRun plans the part of a run for the page that follows every fault on a LAN: every fault once at a distance,
// and more of those whose pauses of writes are published. The distant networks take turns.
func longRun(faults []fault, seed uint64) []schedule {
	measured := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return f.gap == "" })
	more := slices.Repeat(measured, pauseSamples-1)
	networks := distantNetworks()
	far := each(possibleOn(networks[0], slices.Concat(faults, more)), seed, 1)
	for i := range far {
		far[i].network = networks[i%len(networks)]
	}
	return slices.Concat(on(lan(), each(more, seed, 1)), far)
}

// schedules yields the plan. With -at-least, random schedules follow until the run has lasted so long, and at least
// a third of it was at a distance.
func schedules(o options, faults []fault, plan []schedule, t *tally) iter.Seq[schedule] {
	return func(yield func(schedule) bool) {
		for _, s := range plan {
			if !yield(s) {
				return
			}
		}
		for seed := o.seed + 1; o.atLeast > 0 && (t.Ran < o.atLeast || 3*t.distantTime() < t.Ran); seed++ {
			n := lan()
			if far := distantNetworks(); 5*t.distantTime() < 2*t.Ran {
				n = far[seed%uint64(len(far))]
			}
			possible := possibleOn(n, faults)
			if len(possible) == 0 {
				return
			}
			for _, s := range on(n, mixed(possible, seed, perRandomSchedule)) {
				if !yield(s) {
					return
				}
			}
		}
	}
}
