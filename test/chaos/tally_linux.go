package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// tally is what a run, or several, came to. It is kept as JSON.
type tally struct {
	Rows     []*rowTally     // in the order of the table
	Networks []*networkTally // in the order of their first use

	Faults, Violations, Schedules          int
	Undecided, Reseeded, Restarted, Calls  int
	Snapshots, Resources, Requests, Synced int
	// Finished, Aborted and Reverted count rollouts.
	Finished, Aborted, Reverted int
	// Seeds are those of the schedules, Bad those with violations.
	Seeds, Bad []uint64
	// Took is the time of the faults, Ran that of the whole run.
	Took, Ran time.Duration
	// Hold is how long the faults lasted that were checked meanwhile.
	Hold time.Duration
	// Commit is the state of the source that was built, Date when.
	Commit, Date string
	Race         bool
}

type rowTally struct {
	Row, Name         string
	Count, Violations int
	// Whole has the recoveries by the name of the network.
	Whole map[string][]time.Duration
}

// networkTally has the figures that depend on the network.
type networkTally struct {
	Name, Title string
	Distant     bool
	// Ran is how long its clusters lived.
	Ran time.Duration
	// Gaps are the pauses of writes by the measure they belong to.
	Gaps map[string][]time.Duration
	// Whole and Converged are the recoveries of all faults.
	Whole, Converged []time.Duration
	writeCosts
}

// on returns the figures of a network.
func (t *tally) on(n network) *networkTally {
	for _, figures := range t.Networks {
		if figures.Name == n.name {
			return figures
		}
	}
	figures := &networkTally{Name: n.name, Title: n.title, Distant: n.distant(), Gaps: map[string][]time.Duration{}}
	t.Networks = append(t.Networks, figures)
	return figures
}

// distantTime is how long the servers were at a distance.
func (t *tally) distantTime() (sum time.Duration) {
	for _, n := range t.Networks {
		if n.Distant {
			sum += n.Ran
		}
	}
	return sum
}

func newTally(faults []fault) *tally {
	t := &tally{}
	for _, f := range faults {
		t.row(f.row, f.name)
	}
	return t
}

func (t *tally) row(row, name string) *rowTally {
	for _, r := range t.Rows {
		if r.Row == row && r.Name == name {
			return r
		}
	}
	r := &rowTally{Row: row, Name: name, Whole: map[string][]time.Duration{}}
	t.Rows = append(t.Rows, r)
	return r
}

func (t *tally) add(n network, f fault, gap time.Duration, rec recovery, took time.Duration) {
	r := t.row(f.row, f.name)
	r.Count++
	r.Whole[n.name] = append(r.Whole[n.name], rec.whole)
	t.Faults++
	t.Took += took
	figures := t.on(n)
	if f.gap != "" {
		figures.Gaps[f.gap] = append(figures.Gaps[f.gap], gap)
	}
	figures.Whole = append(figures.Whole, rec.whole)
	figures.Converged = append(figures.Converged, rec.converged)
}

func (t *tally) violated(f fault, seed uint64) {
	t.row(f.row, f.name).Violations++
	t.Violations++
	t.Bad = append(t.Bad, seed)
}

// finish takes over what a schedule counted.
func (t *tally) finish(w *world) {
	t.Undecided += w.undecided
	t.Reseeded += w.reseeded
	t.Restarted += w.restarted
	w.writers.mu.Lock()
	t.Calls += w.writers.ops
	w.writers.mu.Unlock()
	s, r := w.fleet.saw.Counts()
	t.Snapshots += s
	t.Resources += r
	t.Requests += int(w.sites.requests.Load())
	t.Synced += int(w.sites.synced.Load())
	ended := &w.sites.rollouts.ended
	t.Finished += int(ended[musterv1.RolloutState_ROLLOUT_STATE_FINISHED].Load())
	t.Aborted += int(ended[musterv1.RolloutState_ROLLOUT_STATE_ABORTED].Load())
	t.Reverted += int(ended[musterv1.RolloutState_ROLLOUT_STATE_REVERTED].Load())
}

// save keeps the tally in a file.
func (t *tally) save(path string) error {
	data, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}

func loadTally(path string) (*tally, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	t := &tally{}
	if err := json.Unmarshal(data, t); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return t, nil
}

// quantile returns a quantile of durations, 0 without any.
func quantile(list []time.Duration, q float64) time.Duration {
	if len(list) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(list))
	return sorted[min(len(sorted)-1, int(q*float64(len(sorted))))]
}

// print writes the tally as text.
func (t *tally) print(out io.Writer) {
	fmt.Fprintf(out, "\n%-9s %-40s %7s %11s %9s %9s\n", "row", "fault", "count", "violations", "heal p50", "heal max")
	for _, r := range t.Rows {
		if r.Count == 0 {
			continue
		}
		whole := slices.Concat(slices.Collect(maps.Values(r.Whole))...)
		fmt.Fprintf(out, "%-9s %-40s %7d %11d %9s %9s\n", r.Row, r.Name, r.Count, r.Violations, ms(quantile(whole, 0.5)), ms(quantile(whole, 1)))
	}
	fmt.Fprintf(out, "\n%d faults, %d violations, %.1f s a fault\n", t.Faults, t.Violations, t.Took.Seconds()/float64(max(t.Faults, 1)))
	for _, n := range t.Networks {
		n.print(out)
	}
	fmt.Fprintf(out, "%d calls, %d whole configurations and %d single resources checked; %d histories too large to judge; %d servers seeded anew, %d started again\n",
		t.Calls, t.Snapshots, t.Resources, t.Undecided, t.Reseeded, t.Restarted)
	fmt.Fprintf(out, "%d requests sent to sites; %d reports of SYNCED compared with what was served\n", t.Requests, t.Synced)
	fmt.Fprintf(out, "%d rollouts finished, %d were aborted and %d reverted\n", t.Finished, t.Aborted, t.Reverted)
	if len(t.Bad) > 0 {
		fmt.Fprintf(out, "seeds with violations: %s\n", strings.Trim(fmt.Sprint(t.Bad), "[]"))
	}
}

func (n *networkTally) print(out io.Writer) {
	fmt.Fprintf(out, "network %s, %.0f s:\n  a write: p50 %s at the leader, %s at a follower\n",
		n.Name, n.Ran.Seconds(), ms(quantile(n.AtLeader, 0.5)), ms(quantile(n.AtFollower, 0.5)))
	for _, g := range allGaps() {
		if list := n.Gaps[g]; len(list) > 0 {
			fmt.Fprintf(out, "  pause of writes, %s: p50 %s, p99 %s, max %s (%d)\n", g, ms(quantile(list, 0.5)), ms(quantile(list, 0.99)), ms(quantile(list, 1)), len(list))
		}
	}
	fmt.Fprintf(out, "  whole again: p50 %s, p99 %s; data planes at the head after that: p50 %s, p99 %s\n",
		ms(quantile(n.Whole, 0.5)), ms(quantile(n.Whole, 0.99)), ms(quantile(n.Converged, 0.5)), ms(quantile(n.Converged, 0.99)))
}
