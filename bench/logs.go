package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// phaseRequests, at 1,000 a second, fill the logger's buffer and outlast its pause between two tries.
const phaseRequests = 1500

const logsConfig = `settings: {access_log: {enabled: false}}
plugin_metadata: {http-logger: {max_pending_entries: 1000}}
services:
- name: s
  upstream: {nodes: {"%s": 1}}
  routes:
  - {name: plain, uris: [/s0/x]}
  - name: logged
    uris: [/s1/x]
    plugins: {http-logger: {uri: "http://%s/", concat_method: new_line, batch_max_size: 100, inactive_timeout: 1, max_retry_count: 100}}
`

// logStore notes the numbers of the requests that it got entries of.
type logStore struct {
	*upstream.Backend
	mu   sync.Mutex // held to make it hang
	seen map[int]bool
	body bytes.Buffer // kept: the store shares the CPUs with what is measured
}

func (s *logStore) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.body.Reset()
	_, _ = s.body.ReadFrom(r.Body) // the logger sends a broken batch again
	for line := range bytes.Lines(s.body.Bytes()) {
		_, rest, _ := bytes.Cut(line, []byte("?n="))
		digits, _, whole := bytes.Cut(rest, []byte(`"`))
		if n, err := strconv.Atoi(string(digits)); whole && err == nil {
			s.seen[n] = true
		}
	}
}

// logs measures the latency of requests while their log store dies, hangs and comes back.
func (r *runner) logs(ctx context.Context) error {
	node, err := startNode()
	if err != nil {
		return err
	}
	defer node.Close()
	store := &logStore{seen: map[int]bool{}}
	if store.Backend, err = upstream.Start(upstream.Config{Name: "logs", Handler: store}); err != nil {
		return err
	}
	defer store.Close()
	return r.onDataPlanes(ctx, fmt.Sprintf(logsConfig, node.Addr(), store.Addr()), func(p dataPlane) error { return r.logRows(ctx, p, store) })
}

// What a sample compares.
const (
	storeUp    = "the store is up"
	storeDies  = "the store is down, then recovers"
	storeHangs = "the store hangs, then recovers"
	noLogger   = "no logger"
)

var logPhases = []struct {
	of         string
	dead, hung bool
}{{of: storeUp}, {of: storeDies, dead: true}, {of: storeDies}, {of: storeUp}, {of: storeHangs, hung: true}, {of: storeHangs}, {of: noLogger}}

func (r *runner) logRows(ctx context.Context, p dataPlane, store *logStore) error {
	p99, logged := map[string][]float64{}, 0
	for range r.samples {
		sample := map[string][]float64{}
		for _, phase := range logPhases {
			if err := store.Set(upstream.Behaviour{Down: phase.dead}); err != nil {
				return err
			}
			if phase.hung {
				store.mu.Lock()
			}
			times, err := p.paced(func() string {
				if phase.of == noLogger {
					return "/s0/x"
				}
				logged++
				return "/s1/x?n=" + strconv.Itoa(logged)
			})
			if phase.hung {
				store.mu.Unlock()
			}
			if err != nil {
				return fmt.Errorf("%s, %s: %w", p.name, phase.of, err)
			}
			sample[phase.of] = append(sample[phase.of], times...)
		}
		for of, times := range sample {
			p99[of] = append(p99[of], quantile(times, 0.99))
		}
	}
	for _, of := range []string{noLogger, storeUp, storeDies, storeHangs} {
		r.report.set("logs", "p99 latency: "+of, p.name, "ms", p99[of])
	}
	for _, of := range []string{storeDies, storeHangs} {
		r.report.gate("logs", p.name+", "+of+" / "+storeUp, median(p99[of])/median(p99[storeUp]), 1.1)
	}
	return r.countEntries(ctx, p, store, logged)
}

// countEntries demands that each request is in the store or counted as dropped, and empties the store.
func (r *runner) countEntries(ctx context.Context, p dataPlane, store *logStore, logged int) error {
	time.Sleep(2 * time.Second) // the last batch leaves
	dropped, err := behaviour.Metrics(ctx, p.metrics, `muster_logger_dropped_total{plugin="http-logger"}`)
	if err != nil {
		return err
	}
	store.mu.Lock()
	defer store.mu.Unlock()
	defer clear(store.seen)
	if len(store.seen)+int(dropped[0]) != logged {
		return fmt.Errorf("%s: of %d requests %d are in the store and %.0f counted as dropped", p.name, logged, len(store.seen), dropped[0])
	}
	r.report.set("logs", fmt.Sprintf("Entries dropped, of %d", logged), p.name, "", dropped)
	return nil
}

// paced sends a request every millisecond, whether or not others are answered, and returns how many
// milliseconds each took, with its wait for a free connection.
func (p *proxy) paced(path func() string) ([]float64, error) {
	type request struct {
		path   string
		queued time.Time
		took   *float64
	}
	times, queue := make([]float64, phaseRequests), make(chan request, phaseRequests)
	var all errgroup.Group
	for _, c := range p.conns {
		all.Go(func() error {
			for r := range queue {
				if err := c.get(r.path); err != nil {
					return err
				}
				*r.took = time.Since(r.queued).Seconds() * 1000
			}
			return nil
		})
	}
	began := time.Now()
	for i := range times {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Millisecond)))
		queue <- request{path(), time.Now(), &times[i]}
	}
	close(queue)
	return times, all.Wait()
}
