package main

import (
	"context"
	"fmt"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// costWindow is the time over which each phase is measured, unless it takes longer.
const costWindow = 5 * quietTime

// rolloutCost measures each phase of a rollout to the simulated data planes of a tree, beside a
// plain push of the same change.
func (r *runner) rolloutCost(ctx context.Context) error {
	edges, resources := r.size(10000, 200), 100
	t, err := startTree(ctx, resources, r.size(10, 2))
	if err != nil {
		return err
	}
	defer t.stop()
	if err := t.connect(ctx, edges, 2, resources); err != nil {
		return err
	}
	// This ends when the server knows all data planes.
	if _, err := t.core.call(request{Do: "synced", Indices: []int{0}, Acks: int64(edges)}); err != nil {
		return err
	}
	time.Sleep(2 * quietTime)
	phases := []struct {
		name, do string
		percent  int // of the data planes have the change afterwards
		samples  []phaseCost
	}{
		{name: "Plain push", do: "synced", percent: 100},
		{name: "No change, no rollout", percent: 100},
		{name: "Start, 5%", do: "stage", percent: 5},
		{name: "No change, during a step", percent: 5},
		{name: "Approval and step to 50%", do: "approve", percent: 50},
		{name: "Approval and finish", do: "approve", percent: 100},
	}
	for s := range r.samples {
		for i, p := range phases {
			cost, err := t.phase(request{Do: p.do, Indices: []int{(s*7919 + 1) % resources}, Acks: int64(edges)}, edges*p.percent/100)
			if err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
			phases[i].samples = append(p.samples, cost)
		}
	}
	for _, p := range phases {
		column := func(name, unit string, of func(phaseCost) float64) {
			var v []float64
			for _, cost := range p.samples {
				v = append(v, of(cost))
			}
			r.report.set("rolloutcost", p.name, name, unit, v)
		}
		column("Server CPU", "ms", func(c phaseCost) float64 { return c.core * 1e3 })
		column("CPU of all relays", "ms", func(c phaseCost) float64 { return c.relays * 1e3 })
		column("Bytes to relays", "KB", func(c phaseCost) float64 { return c.toRelays / 1024 })
		if p.do != "" {
			column("Resources to data planes", "KB", func(c phaseCost) float64 { return c.toEdges / 1024 })
			column("Last ACK known to the server", "ms", func(c phaseCost) float64 { return c.acked * 1e3 })
		}
	}
	return oracle(t.pairs("rolloutcost"))
}

// phaseCost is in seconds and bytes.
type phaseCost struct{ core, relays, toRelays, toEdges, acked float64 }

// phase measures a request to the core, or without one the idle tree. It fails unless exactly want
// edges then have the newest content of the request's resource.
func (t *tree) phase(req request, want int) (cost phaseCost, err error) {
	for _, e := range t.edges {
		if _, err := e.call(request{Do: "reset"}); err != nil {
			return cost, err
		}
	}
	before, err := t.received()
	if err != nil {
		return cost, err
	}
	cost.core, cost.relays, err = t.cpuDuring(costWindow, func() error {
		if req.Do == "" {
			return nil
		}
		done, err := t.core.call(req)
		cost.acked = done.Wall
		return err
	})
	if err != nil {
		return cost, err
	}
	after, err := t.received()
	if err != nil {
		return cost, err
	}
	cost.toRelays = after - before
	newest, err := t.core.call(request{Do: "hash", Indices: req.Indices})
	if err != nil {
		return cost, err
	}
	have := 0
	for _, e := range t.edges {
		got, err := e.call(request{Do: "holders", Indices: req.Indices, Hash: newest.Digest})
		if err != nil {
			return cost, err
		}
		have, cost.toEdges = have+got.Streams, cost.toEdges+float64(got.Bytes)
	}
	if have != want {
		return cost, fmt.Errorf("%d data planes have the change, want %d", have, want)
	}
	return cost, nil
}

// approve ends the step of the running rollout, and returns when the server has begun the next one or finished.
func (c *core) approve(ctx context.Context) error {
	resp, err := c.srv.Admin().ChangeRollout(c.as, &musterv1.ChangeRolloutRequest{Group: "group", Action: musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE})
	if err != nil {
		return err
	}
	return until(ctx, "the step passes", func() bool {
		g, _ := c.srv.State().Group("group")
		c.revision = g.Revision()
		return c.revision > resp.GetRevision()
	})
}

// holders counts the streams whose resource has a hash. Call it when nothing is in flight.
func (f *fleet) holders(index int, hash uint64) (n int) {
	for _, cs := range f.streams {
		if cs.hashes[index] == hash {
			n++
		}
	}
	return n
}
