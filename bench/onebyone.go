package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/pki"
)

// oneByOne adds certificates to a group with many, each with a route and in its own commit, while an Envoy serves requests.
// That Envoy drains for longer than the run, so its heap shows all that the additions leave behind.
func (r *runner) oneByOne(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	before, added := r.size(10_000, 500), r.size(100, 5)
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	authority, err := pki.New("bench")
	if err != nil {
		return err
	}
	dev, err := control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(dir, "dev")})
	if err != nil {
		return err
	}
	defer dev.Close()
	// add adds the ssls from one number up to another, and a route for the last.
	add := func(from, to int) error {
		ssls, err := sslsOf(authority, from, to)
		if err == nil {
			route := fmt.Sprintf("routes: [{id: r%d, host: %s, uri: /k, plugins: {mocking: {response_example: ok}}}]\n", to-1, certificateHost(to-1))
			_, err = dev.CLI(ctx, ssls+route, "apply", "-f", "-")
		}
		return err
	}
	if err := add(0, before); err != nil {
		return err
	}
	e, err := startMeasuredEnvoy(ctx, r.envoy, dir, dev)
	if err != nil {
		return err
	}
	defer e.Stop()
	if _, err := e.settle(ctx, authority, before-1); err != nil {
		return err
	}
	heapBefore, err := e.heap(ctx)
	if err != nil {
		return err
	}

	began, failed := time.Now(), 0
	request := func(certificate int) {
		if status, err := e.request(ctx, authority, certificate); err != nil || status != http.StatusOK {
			failed++
		}
	}
	for i := before; i < before+added; i++ {
		next := time.After(time.Duration(r.size(1000, 100)) * time.Millisecond)
		if err := add(i, i+1); err != nil {
			return err
		}
		request(before - 1)
		<-next
	}
	last := time.Now()
	if _, err := dev.CLI(ctx, "", "wait", "--timeout", "5m"); err != nil {
		return err
	}
	waited, took := time.Since(last), time.Since(began)
	if _, err := e.settle(ctx, authority, before+added-1); err != nil {
		return err
	}
	for i := before; i < before+added; i++ {
		request(i)
	}
	heap, err1 := e.heap(ctx)
	replaced, err2 := e.Sum(ctx, `^listener_manager\.listener_modified$`)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	// Envoy frees a replaced listener after its default drain time, so this is the most that they ever take together.
	bound := (heap - heapBefore) / 1e6 * float64(10*time.Minute) / float64(took)
	column := fmt.Sprintf("%d beside %d", added, before)
	r.report.set("onebyone", "Failed requests", column, "", []float64{float64(failed)})
	r.report.set("onebyone", "Listeners replaced", column, "", []float64{float64(replaced)})
	r.report.set("onebyone", "Heap before", column, "MB", []float64{heapBefore / 1e6})
	r.report.set("onebyone", "Heap after", column, "MB", []float64{heap / 1e6})
	r.report.set("onebyone", "Growth at that rate in ten minutes", column, "MB", []float64{bound})
	r.report.set("onebyone", "Wait after the last certificate", column, "s", []float64{waited.Seconds()})
	r.report.gate("onebyone", "failed requests", float64(failed), 0)
	if !r.smoke {
		r.report.gate("onebyone", "MB of heap that ten minutes of additions take", bound, 700)
	}
	return nil
}

// heap returns the bytes that Envoy has allocated.
func (e *measuredEnvoy) heap(ctx context.Context) (float64, error) {
	text, err := e.Get(ctx, "/memory")
	if err != nil {
		return 0, err
	}
	var memory struct {
		Allocated float64 `json:"allocated,string"`
	}
	err = json.Unmarshal(text, &memory)
	return memory.Allocated, err
}
