package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// comparison is a smaller and a larger installation, and the writes that are measured in both.
type comparison struct {
	name   string
	sizes  [2]shape
	writes []*write
	// reported are writes without a target: what they change or send is itself larger.
	reported []*write
	limit    float64
}

// pairOf compares a shape with a tenth of it.
func pairOf(name string, large shape, writes []*write, reported ...*write) comparison {
	return comparison{name, [2]shape{large.tenth(), large}, writes, reported, maxCPUGrowth}
}

func comparisons() []comparison {
	w := newWrites()
	return []comparison{
		{"4,000 groups, 30 agents against none", [2]shape{{groups: 4000}, {groups: 4000, agents: 30}}, []*write{w.route}, nil, 2},
		{"40,000 consumers against 2,000", [2]shape{{consumers: 2000}, {consumers: 40000}}, []*write{w.key, w.newKey}, nil, 1.5},
		pairOf("1,000 groups, 100 agents", shape{groups: 1000, agents: 100}, []*write{w.route, w.label, w.newGroup}),
		pairOf("300 groups, 10 relays", shape{groups: 300, relays: 10}, []*write{w.route}, w.label),
		pairOf("100 agents, 10 relays", shape{agents: 100, relays: 10}, []*write{w.route}),
		pairOf("1,000 groups, 100 owners", shape{groups: 1000, owners: 100}, []*write{w.ownedRoute}, w.ban),
		pairOf("5,000 routes, 100 owners", shape{routes: 5000, owners: 100}, []*write{w.ownedRoute}, w.ban),
		pairOf("5,000 routes, 10 relays", shape{routes: 5000, relays: 10}, []*write{w.route}),
		pairOf("5,000 routes, 1,000 hosts", shape{routes: 5000, hosts: 1000, owners: 1}, []*write{w.route, w.hostlessRoute, w.ban}),
		pairOf("5,000 routes, 10,000 consumers", shape{routes: 5000, consumers: 10000}, []*write{w.route, w.key}),
		pairOf("1,000 hosts, 1,000 certificates", shape{hosts: 1000, certificates: 1000}, []*write{w.route, w.renewal}, w.newCertificate),
		pairOf("10,000 consumers, 1,000 certificates", shape{consumers: 10000, certificates: 1000}, []*write{w.key, w.renewal}),
	}
}

// window is the time from one write to the next. It includes a relay's report of the write.
const window = 500 * time.Millisecond

// growthInPairs measures writes and an idle minute where two sizes grow together. All installations run at once, so
// that they share the idle minute, and the machine's load is the same for both sides of a comparison.
func (r *runner) growthInPairs(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	all := comparisons()
	var sites []*site // two for each comparison
	for _, c := range all {
		for _, size := range c.sizes {
			if r.smoke {
				size = size.tenth().tenth()
			}
			s := &site{shape: size, dir: filepath.Join(dir, fmt.Sprint(len(sites))), name: c.name, writes: slices.Concat(c.writes, c.reported)}
			defer s.stop()
			sites = append(sites, s)
		}
	}
	if err := atEach(sites, 3, func(_ int, s *site) error { return s.start(ctx) }); err != nil {
		return err
	}
	// A server settles a relay's data planes 10 s after it has connected.
	time.Sleep(time.Duration(r.size(12, 0)) * time.Second)
	err = atEach(sites, len(sites), func(i int, s *site) error {
		time.Sleep(window * time.Duration(i) / time.Duration(len(sites))) // so that the writes take turns
		return s.measure(ctx, r.size(int(time.Minute/window), 2), 2*r.samples+1)
	})
	if err != nil {
		return err
	}
	for i, c := range all {
		r.reportPair(c, sites[2*i], sites[2*i+1])
	}
	return nil
}

// atEach calls f for all sites, for so many at once.
func atEach(sites []*site, limit int, f func(int, *site) error) error {
	var all errgroup.Group
	all.SetLimit(limit)
	for i, s := range sites {
		all.Go(func() error {
			if err := f(i, s); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			return nil
		})
	}
	return all.Wait()
}

func (r *runner) reportPair(c comparison, small, large *site) {
	row := func(what string, small, large float64) {
		r.report.set("pairs", what, "CPU, smaller", "ms", []float64{small * 1e3})
		r.report.set("pairs", what, "CPU, larger", "ms", []float64{large * 1e3})
		r.report.text("pairs", what, "Ratio", fmt.Sprintf("%.2f", large/small))
	}
	for i, of := range []string{"", ", at the relay"}[:len(large.processes)] {
		a, b := small.processes[i], large.processes[i]
		for _, w := range large.writes {
			what := c.name + ": " + w.name + of
			row(what, a.writes[w], b.writes[w])
			if slices.Contains(c.writes, w) && !r.smoke {
				r.report.gate("pairs", what, b.writes[w]/a.writes[w], c.limit)
			}
		}
		row(c.name+": an idle minute"+of, a.idleMinute, b.idleMinute)
	}
}

// measured is a process with its costs, in seconds of CPU.
type measured struct {
	*child
	idleMinute float64
	writes     map[*write]float64
}

// measure finds the costs of the site's processes. That of a write is the median of its windows less that of idle ones,
// so neither a garbage collection nor other periodic work counts.
func (s *site) measure(ctx context.Context, idleWindows, samples int) error {
	idle, err := s.windows(idleWindows, func() error { return nil })
	if err != nil {
		return err
	}
	for i, p := range s.processes {
		for _, cpu := range idle[i] {
			p.idleMinute += cpu * float64(time.Minute/window) / float64(idleWindows)
		}
	}
	for _, w := range s.writes {
		busy, err := s.windows(1+samples, func() error { s.n++; return w.run(ctx, s) })
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		for i, p := range s.processes {
			p.writes[w] = median(busy[i][1:]) - median(idle[i]) // the first one builds indexes
		}
	}
	return nil
}

// windows begins each of n windows with a call of f, and returns what each process used in each.
func (s *site) windows(n int, f func() error) ([][]float64, error) {
	used, last := make([][]float64, len(s.processes)), make([]float64, len(s.processes))
	for round := 0; ; round++ {
		end := time.Now().Add(window)
		for i, p := range s.processes {
			cpu, err := cpuOf(p.cmd.Process.Pid)
			if err != nil {
				return nil, err
			}
			if round > 0 {
				used[i] = append(used[i], cpu-last[i])
			}
			last[i] = cpu
		}
		if round == n {
			return used, nil
		}
		if err := f(); err != nil {
			return nil, err
		}
		time.Sleep(time.Until(end))
	}
}
