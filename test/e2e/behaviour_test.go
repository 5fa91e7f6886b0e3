package e2e

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/redisserver"
)

// TestBehaviour runs every behaviour case on the embedded gateway, and on the Envoys that
// MUSTER_E2E_ENVOYS names. Each case has a group of its own, which its data planes share.
func TestBehaviour(t *testing.T) {
	cases, err := behaviour.Load("behaviour/testdata")
	if err != nil {
		t.Fatal(err)
	}
	s := newSiteHere(t)
	// Not t.Parallel, which runs one case for each processor: most cases wait for something.
	var group errgroup.Group
	group.SetLimit(6)
	right := &tally{counts: map[string]int{}}
	for _, c := range cases {
		group.Go(func() error {
			t.Run(c.Name, func(t *testing.T) { runCase(t, s, c, right) })
			return nil
		})
	}
	_ = group.Wait()
	for _, plane := range slices.Sorted(maps.Keys(right.counts)) {
		t.Logf("%s: %d of %d cases right", plane, right.counts[plane], len(cases))
	}
}

// tally counts the cases that a data plane got right, by its name.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (c *tally) add(plane string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[plane]++
}

func runCase(t *testing.T, s *site, c *behaviour.Case, right *tally) {
	group := strings.ReplaceAll(c.Name, "_", "-")
	w, err := behaviour.NewWorld(c, authority)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	first, err := w.Expand(c.Configs[behaviour.FirstConfig])
	if errors.Is(err, redisserver.ErrMissing) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.group(t, group)
	revision, err := s.sync(t.Context(), group, first)
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, group)
	if err := s.wait(t.Context(), group, revision, len(planes)); err != nil {
		// The steps run nevertheless: they show which data plane is missing.
		t.Error(err)
	}
	current := first
	for _, p := range planes {
		if t.Run(p.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			apply := func(ctx context.Context, config string) error {
				revision, err := s.sync(ctx, group, config)
				if err != nil {
					return err
				}
				current = config
				if err := s.wait(ctx, group, revision, len(planes)); err != nil {
					return err
				}
				return p.settled(ctx)
			}
			if current != first {
				if err := apply(ctx, first); err != nil {
					t.Fatal(err)
				}
			}
			if err := p.settled(ctx); err != nil {
				t.Fatal(err)
			}
			if err := c.Run(ctx, w, p.gate, apply); err != nil {
				t.Errorf("%s\n%v", c.Promise, err)
			}
		}) {
			right.add(p.name)
		}
	}
}
