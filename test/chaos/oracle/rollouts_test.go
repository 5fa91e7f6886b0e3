package oracle

import (
	"strings"
	"testing"
)

func TestRollouts(t *testing.T) {
	saw := func(r *Rollouts, plane string, served ...int) {
		for _, n := range served {
			r.Saw(plane, n)
		}
	}
	// Data plane a is the cohort of candidates 1 and 2.
	for name, c := range map[string]struct {
		events func(*Rollouts)
		want   string
	}{
		"two aborts":      {func(r *Rollouts) { saw(r, "a", 0, 1, 0, 2, 0); saw(r, "b", 0) }, ""},
		"a second step":   {func(r *Rollouts) { r.Allow(1, "b"); saw(r, "b", 0, 1) }, ""},
		"finish, abort":   {func(r *Rollouts) { r.Allow(1); r.Finished(1); saw(r, "a", 1, 2, 1); saw(r, "b", 0, 1) }, ""},
		"a restart":       {func(r *Rollouts) { saw(r, "a", 1, 0); r.Forget("a"); saw(r, "a", 1, 0) }, ""},
		"a restore":       {func(r *Rollouts) { saw(r, "a", 1); r.Finished(1); r.Restored(); saw(r, "a", 1, 0) }, ""},
		"an outsider":     {func(r *Rollouts) { r.Allow(1, "b"); saw(r, "c", 1) }, "c served candidate 1"},
		"another's step":  {func(r *Rollouts) { r.Allow(1); saw(r, "b", 2) }, "b served candidate 2"},
		"an abort undone": {func(r *Rollouts) { saw(r, "a", 1, 0, 1) }, "a went back to candidate 1"},
		"a finish undone": {func(r *Rollouts) { r.Finished(1); saw(r, "a", 1, 0) }, "a went back from candidate 1"},
		"a step undone":   {func(r *Rollouts) { saw(r, "a", 1, 0); r.Finished(1) }, "a went back from candidate 1"},
	} {
		var r Rollouts
		r.Next("a")
		r.Next("a")
		c.events(&r)
		if got := strings.Join(r.Take(), "\n"); !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
