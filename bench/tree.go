package main

import (
	"context"
	"fmt"
	"time"
)

// tree is 10,000, 50,000 and 100,000 data planes below 10 relays below one server. The
// server and the relays are whole ones, each a process. The data planes are simulated:
// each is a stream on a TCP connection of its own that takes in what comes, keeps a hash
// of each resource and acknowledges, many to a process.
func (r *runner) tree(ctx context.Context) error {
	small, err := r.treeOf(ctx, r.size(10000, 200))
	if err != nil {
		return err
	}
	large, err := r.treeOf(ctx, r.size(50000, 1000))
	if err != nil {
		return err
	}
	r.report.gate("tree", "server CPU per change, five times the data planes", large.change/small.change, 1.5)
	r.report.gate("tree", "server CPU per change with a wait, five times the data planes", large.wait/small.wait, 2)
	_, err = r.treeOf(ctx, r.size(100000, 2000)) // the largest fleet has no target
	return err
}

// treeCost is the server's median CPU for a change, without and with a wait.
type treeCost struct{ change, wait float64 }

// treeOf measures one column.
func (r *runner) treeOf(ctx context.Context, edges int) (treeCost, error) {
	const (
		perProcess = 5000 // of edges, for the sake of open files
		// window is the time over which a change is measured, unless its delivery takes longer.
		// It is the same for both sizes, because an idle server uses CPU too.
		window = 6 * quietTime
	)
	relays, resources := r.size(10, 2), 100 // more would only lengthen the initial sync
	t, err := startTree(ctx, resources, relays)
	if err != nil {
		return treeCost{}, err
	}
	defer t.stop()
	empty, err := t.memory()
	if err != nil {
		return treeCost{}, err
	}
	began := time.Now()
	if err := t.connect(ctx, edges, max(1, edges/perProcess), resources); err != nil {
		return treeCost{}, err
	}
	connected := time.Since(began)
	var half, last, known, core, idle, waiting, below, idleBelow []float64
	// The first wait ends when the server knows all data planes, and is not a sample.
	for s := range r.samples + 1 {
		var synced reply
		used, _, err := t.cpuDuring(0, func() (err error) {
			synced, err = t.core.call(request{Do: "synced", Indices: []int{(s*7919 + 1) % resources}, Acks: int64(edges)})
			return err
		})
		if err != nil {
			return treeCost{}, err
		}
		if s > 0 {
			known, waiting = append(known, synced.Wall), append(waiting, used)
		}
	}
	full, err := t.memory()
	if err != nil {
		return treeCost{}, err
	}
	time.Sleep(2 * quietTime)
	for s := range r.samples {
		used, usedBelow, err := t.cpuDuring(window, func() error {
			h, l, err := t.push((s*7919)%resources, edges)
			half, last = append(half, h), append(last, l)
			time.Sleep(quietTime)
			return err
		})
		if err != nil {
			return treeCost{}, err
		}
		core, below = append(core, used), append(below, usedBelow)
	}
	for range min(r.samples, 3) {
		used, usedBelow, err := t.cpuDuring(window, func() error { return nil })
		if err != nil {
			return treeCost{}, err
		}
		idle, idleBelow = append(idle, used), append(idleBelow, usedBelow)
	}
	if err := oracle(t.pairs("tree")); err != nil {
		return treeCost{}, err
	}
	row := func(what, unit string, v ...float64) {
		r.report.set("tree", what, fmt.Sprintf("%d data planes", edges), unit, v)
	}
	row(fmt.Sprintf("Initial sync, %d relays, %d resources", relays, resources), "s", connected.Seconds())
	row("Median delivery of a change", "ms", scale(half, 1e3)...)
	row("Last delivery", "ms", scale(last, 1e3)...)
	row("Last ACK known to the server", "ms", scale(known, 1e3)...)
	row(fmt.Sprintf("Server CPU per change, over %v", window), "ms", scale(core, 1e3)...)
	row(fmt.Sprintf("Server CPU without a change, over %v", window), "ms", scale(idle, 1e3)...)
	row("Server CPU per change with a wait, until it ends", "ms", scale(waiting, 1e3)...)
	row(fmt.Sprintf("CPU of all relays per change, over %v", window), "ms", scale(below, 1e3)...)
	row(fmt.Sprintf("CPU of all relays without a change, over %v", window), "ms", scale(idleBelow, 1e3)...)
	const mb = 1 << 20
	row("Server RSS", "MB", full.core/mb)
	row("Server RSS added by the data planes", "MB", (full.core-empty.core)/mb)
	row("RSS per relay", "MB", full.relays/float64(relays)/mb)
	row("Relay RSS per data plane", "KB", (full.relays-empty.relays)/float64(edges)/1024)
	row("RSS of all simulated data planes", "MB", full.edges/mb)
	return treeCost{median(core), median(waiting)}, nil
}

// cpuDuring returns the CPU time of the server and of all relays while f runs, and for at least
// the time of window.
func (t *tree) cpuDuring(window time.Duration, f func() error) (core, relays float64, err error) {
	coreBefore, relaysBefore, _, err := t.cpu()
	if err != nil {
		return 0, 0, err
	}
	end := time.Now().Add(window)
	if err := f(); err != nil {
		return 0, 0, err
	}
	time.Sleep(time.Until(end))
	core, relays, _, err = t.cpu()
	return core - coreBefore, relays - relaysBefore, err
}

// footprint is what the processes keep in memory, in bytes.
type footprint struct{ core, relays, edges float64 }

func (t *tree) memory() (out footprint, err error) {
	ask := func(c *child) float64 {
		p, failed := c.call(request{Do: "usage"})
		if failed != nil {
			err = failed
		}
		return float64(p.RSS)
	}
	out.core = ask(t.core)
	for _, r := range t.relays {
		if _, failed := r.call(request{Do: "addr"}); failed != nil { // it serves
			err = failed
		}
		out.relays += ask(r)
	}
	for _, e := range t.edges {
		out.edges += ask(e)
	}
	return out, err
}
