package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// siteFaults restart and upgrade relays, agents and gateways.
func siteFaults() []fault {
	return []fault{
		{row: "14", name: "everything upgraded from the last release", weight: 1, settings: settings{old: true}, run: upgrade},
		{row: "16", name: "relay stopped or killed", weight: 3, run: restartRelay},
		{row: "16", name: "both relays killed", weight: 2, run: killRelays},
		{row: "19", name: "agent stopped", weight: 2, run: stopping("agent")},
		{row: "19", name: "gateway stopped", weight: 2, run: stopping("gateway")},
		{row: "19", name: "agent or gateway killed", weight: 2, run: killSite},
	}
}

func nothing() error { return nil }

// restartRelay takes one relay away. Changes must arrive through the other.
func restartRelay(ctx context.Context, w *world, random *rand.Rand) error {
	for _, relay := range w.sites.relays {
		if err := until(ctx, healLimit, relay.id+" is ready", relay.ready); err != nil {
			return err
		}
	}
	return w.sites.restart(ctx, pick(random, w.sites.relays), random.IntN(2) == 0, func() error { return w.sites.progress(ctx) })
}

// killRelays restarts a data plane while it has no relay, so that it must start from its disk.
func killRelays(ctx context.Context, w *world, random *rand.Rand) error {
	s := w.sites
	below := slices.DeleteFunc(slices.Clone(s.planes), func(p *site) bool { return !p.belowRelays })
	return s.restart(ctx, s.relays[0], true, func() error {
		return s.restart(ctx, s.relays[1], true, func() error { return s.restart(ctx, pick(random, below), true, nothing) })
	})
}

// stopping restarts a data plane by SIGTERM, with a request in flight that outlasts the shutdown delay.
func stopping(command string) func(context.Context, *world, *rand.Rand) error {
	return func(ctx context.Context, w *world, random *rand.Rand) error {
		p := pick(random, slices.DeleteFunc(slices.Clone(w.sites.planes), func(p *site) bool { return p.command != command }))
		slow := make(chan error, 1)
		go func() {
			_, err := probe{path: slowPath, want: http.StatusOK}.send(connecting, p.origin())
			slow <- err
		}()
		err := w.sites.restart(ctx, p, false, nothing)
		if cut := <-slow; cut != nil {
			return errors.Join(err, violated("row 19: stopping %s cut a request: %v", p.id, cut))
		}
		return err
	}
}

func killSite(ctx context.Context, w *world, random *rand.Rand) error {
	return w.sites.restart(ctx, pick(random, w.sites.planes), true, func() error {
		sleep.For(ctx, between(random, 0, time.Second))
		return nil
	})
}

// upgrade replaces the last release in the documented order: servers, relays and data planes.
// A change must arrive after each step.
func upgrade(ctx context.Context, w *world, _ *rand.Rand) error {
	w.cluster.old = false
	w.fleet.saw.SetUpgrading(true)
	defer w.fleet.saw.SetUpgrading(false)
	for _, n := range w.members() {
		if err := n.stop(ctx); err != nil {
			return violated("%v", err)
		}
		n.old = false
		if err := w.start(n); err != nil {
			return err
		}
		if err := w.settle(ctx, healLimit); err != nil {
			return violated("row 14: %v", err)
		}
		if err := w.sites.progress(ctx); err != nil {
			return err
		}
	}
	for _, p := range w.sites.all() {
		if err := w.sites.restart(ctx, p, false, func() error { p.old = false; return nil }); err != nil {
			return err
		}
		if err := w.sites.progress(ctx); err != nil {
			return err
		}
	}
	return nil
}
