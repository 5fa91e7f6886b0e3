package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
)

// limits measures what local limits cost Envoy.
func (r *runner) limits(ctx context.Context) error {
	return r.withRouteLab(ctx, func(lab routeLab) error { return r.measureLimits(ctx, lab) })
}

// wideLimit is a limit that no request of a run reaches, and that differs from route to route.
const wideLimit = "limit-count: {count: 100000#, time_window: %d}"

func (r *runner) measureLimits(ctx context.Context, lab routeLab) error {
	// row records and returns the samples of a measurement.
	row := func(what, unit string, measure func(round int) (float64, error)) ([]float64, error) {
		samples, err := r.alternate(1, func(_, round int) (float64, error) { return measure(round) })
		if err != nil {
			return nil, err
		}
		r.report.set("limits", what, "muster", unit, samples[0])
		return samples[0], nil
	}
	requests := func(what, path string) error {
		n := r.size(500, 50)
		_, err := row(what, "µs", func(int) (float64, error) {
			got, err := lab.spent(func() error { return lab.send(gatewayHost, path, http.StatusOK, n) })
			return got * 1e6 / float64(n), err
		})
		return err
	}
	if err := requests("CPU for a request without a limit", "/s0/x"); err != nil {
		return err
	}
	many := r.size(5000, 200)
	for _, limits := range []int{1, many} {
		if err := lab.applyServices(ctx, 1, limits+1, fmt.Sprintf(wideLimit, 60)); err != nil {
			return err
		}
		if err := requests(fmt.Sprintf("CPU for a request with a limit, of %d", limits), "/n1/x"); err != nil {
			return err
		}
	}
	if _, err := row("CPU for a changed route", "ms", func(round int) (float64, error) { return lab.changeRoute(ctx, round) }); err != nil {
		return err
	}
	change := func(round, window int) error {
		return lab.applyServices(ctx, round+1, round+2, fmt.Sprintf(wideLimit, window))
	}
	if _, err := row("CPU for a changed limit", "ms", func(round int) (float64, error) {
		got, err := lab.spent(func() error { return change(round, 61) })
		return got * 1e3, err
	}); err != nil {
		return err
	}
	sent, err := row("Sent for a changed limit", "KB", func(round int) (float64, error) {
		got, err := lab.received(func() error { return change(round, 62) })
		return got / 1e3, err
	})
	if err == nil {
		r.report.gate("limits", "KB for a changed limit", slices.Max(sent), 10)
	}
	return err
}

// received returns the bytes that Envoy gets from the server while f runs.
func (l routeLab) received(f func() error) (float64, error) {
	read := func() (total float64, err error) {
		const name = "cluster.muster_xds.upstream_cx_rx_bytes_total"
		resp, err := http.Get("http://" + l.admin + "/stats?usedonly&filter=^" + name)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		_, err = fmt.Fscanf(resp.Body, name+": %g", &total)
		return total, err
	}
	before, err := read()
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	after, err := read()
	return after - before, err
}
