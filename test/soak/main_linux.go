// Soak runs the recommended set-up under traffic while every kind of name comes and goes, and fails if what a
// process keeps follows the number of changes instead of the live state. README.md has the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	// metricsIdleTime is the lowered setting of the data planes. Envoy drops a series after once to twice that time,
	// so a sample that follows the churn by restTime does not depend on timing.
	metricsIdleTime = 5 * time.Second
	restTime        = 2*metricsIdleTime + time.Second
	// cycleLimit ends a run whose cycle hangs.
	cycleLimit = 3 * time.Minute
	// minCycles gives each third two samples.
	minCycles = 6
)

type options struct {
	muster, envoy, pebble string
	duration              time.Duration
	keep, page            string
}

func main() {
	var o options
	flag.StringVar(&o.muster, "muster", "bin/muster", "the binary to test")
	flag.StringVar(&o.envoy, "envoy", "envoy", "the Envoy binary")
	flag.StringVar(&o.pebble, "pebble", "", "directory of Pebble's programs; without one, no name is claimed by ACME")
	flag.DurationVar(&o.duration, "time", 10*time.Minute, "how long names come and go")
	flag.StringVar(&o.keep, "keep", "", "new directory that keeps the data, the logs, all samples and heap profiles")
	flag.StringVar(&o.page, "page", "", "Markdown file whose section Result is replaced")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) (err error) {
	dir := o.keep
	if dir != "" {
		err = os.Mkdir(dir, 0o700)
	} else if dir, err = os.MkdirTemp("", "soak"); err == nil {
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	}
	if err != nil {
		return err
	}
	s := &site{muster: o.muster, envoy: o.envoy, pebble: o.pebble}
	if s.dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	defer s.stop()
	if err := s.start(ctx); err != nil {
		return fmt.Errorf("set-up: %w", err)
	}
	commit := source(ctx)
	r, err := soak(ctx, s, o)
	if err != nil {
		return err
	}
	fmt.Print(r.markdown())
	if o.page != "" {
		if err := r.replaceResult(o.page, commit); err != nil {
			return err
		}
	}
	return errors.Join(r.failure(), s.checkClaimsAreGone(ctx))
}

// soak runs cycles of churn, and samples each process after each of them.
func soak(ctx context.Context, s *site, o options) (*result, error) {
	c, err := newChurn(ctx, s)
	if err != nil {
		return nil, fmt.Errorf("set-up: %w", err)
	}
	defer c.close()
	t := startTraffic(ctx, s, secureClients(s.gateway.https, c.authority.Pool()))
	defer t.stop()
	r := &result{}
	for began := time.Now(); time.Since(began) < o.duration || len(r.cycles) < minCycles; r.took = time.Since(began) {
		step, cancel := context.WithTimeout(ctx, cycleLimit)
		err := c.cycle(step, len(r.cycles))
		var samples []sample
		if err == nil {
			sleep.For(step, restTime)
			samples, err = s.sample(step)
		}
		if err == nil && o.keep != "" {
			err = s.keep(step, len(r.cycles), samples)
		}
		cancel()
		if err = errors.Join(s.checkRunning(), err); err != nil {
			return nil, fmt.Errorf("cycle %d: %w", len(r.cycles)+1, err)
		}
		r.cycles = append(r.cycles, cycle{made: c.made(), samples: samples})
		fmt.Fprintf(os.Stderr, "cycle %d ended after %s\n", len(r.cycles), time.Since(began).Round(time.Second))
	}
	r.requests, r.failed = t.stop()
	return r, nil
}
