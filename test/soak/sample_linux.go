package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// sample measures every lasting process, and the agent's Envoy.
func (s *site) sample(ctx context.Context) ([]sample, error) {
	var all []sample
	for _, p := range s.processes {
		m, err := p.sample(ctx)
		if err != nil {
			return nil, fmt.Errorf("sample %s: %w\n%s", p.name, err, p.lastLines())
		}
		all = append(all, m)
	}
	m, err := s.sampleEnvoy(ctx)
	if err != nil {
		return nil, fmt.Errorf("sample Envoy: %w", err)
	}
	return append(all, m), nil
}

func (p *process) sample(ctx context.Context) (sample, error) {
	m := sample{name: p.name, role: p.role, values: map[measure]float64{}}
	metrics, err := p.collect(ctx)
	if err != nil {
		return m, err
	}
	m.values[series] = float64(len(metrics))
	if goal, ok := metrics["go_memstats_next_gc_bytes"]; ok {
		m.values[heap] = goal / (1 + cmp.Or(metrics["go_gc_gogc_percent"], 100)/100) // it includes the stacks
	}
	if err := m.atRest(ctx, p.cmd.Process.Pid, func() error {
		metrics, err := scrape(ctx, p.ops, "/metrics")
		if n, ok := metrics["go_goroutines"]; ok {
			m.lower(goroutines, n)
		}
		return err
	}); err != nil {
		return m, err
	}
	if m.values[disk], err = sizeOf(p.dir); err != nil {
		return m, err
	}
	m.values[logBytes], err = p.newLogBytes()
	return m, err
}

// newLogBytes returns the size of the complete lines that the process has logged since the last call. It leaves out the
// access log of the steady requests, whose size follows the machine's speed and the moment at which Envoy flushes it.
func (p *process) newLogBytes() (size float64, err error) {
	log, err := os.Open(p.log)
	if err != nil {
		return 0, err
	}
	text, err := io.ReadAll(io.NewSectionReader(log, p.logged, math.MaxInt64-p.logged))
	for line := range strings.Lines(string(text)) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		p.logged += int64(len(line))
		if !strings.Contains(line, `"route":"steady`) {
			size += float64(len(line))
		}
	}
	return size, errors.Join(err, log.Close())
}

// atRest records the lowest of several counts of descriptors, so that a request under way does not count. It calls
// also each time.
func (m *sample) atRest(ctx context.Context, pid int, also func() error) error {
	for range 5 {
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		if err := errors.Join(err, also()); err != nil {
			return err
		}
		m.lower(descriptors, float64(len(open)))
		sleep.For(ctx, 20*time.Millisecond)
	}
	return nil
}

func (m *sample) lower(what measure, value float64) {
	if before, ok := m.values[what]; !ok || value < before {
		m.values[what] = value
	}
}

// collect returns the metrics after three more garbage collections: one may be under way, and what a cleanup or a
// sync.Pool releases takes two. A process without profiles is scraped until its garbage causes them.
func (p *process) collect(ctx context.Context) (map[string]float64, error) {
	until := math.Inf(1)
	for {
		if p.hasProfiles() {
			if _, err := p.heapProfile(ctx); err != nil {
				return nil, err
			}
		}
		metrics, err := scrape(ctx, p.ops, "/metrics")
		done, ok := metrics["go_gc_duration_seconds_count"]
		if until = min(until, done+3); err != nil || !ok || done >= until {
			return metrics, err
		}
	}
}

func (p *process) hasProfiles() bool { return p.role == serverRole || p.role == relayRole }

func (p *process) heapProfile(ctx context.Context) ([]byte, error) {
	return fetch(ctx, request{addr: p.ops, path: "/debug/pprof/heap?gc=1"})
}

// scrape returns the values of Prometheus's text format, by series.
func scrape(ctx context.Context, addr, path string) (map[string]float64, error) {
	text, err := fetch(ctx, request{addr: addr, path: path})
	values := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if space := strings.LastIndexByte(line, ' '); space > 0 && line[0] != '#' {
			values[line[:space]], _ = strconv.ParseFloat(strings.TrimSpace(line[space:]), 64) // the series counts anyway
		}
	}
	return values, err
}

func (s *site) sampleEnvoy(ctx context.Context) (sample, error) {
	m := sample{name: envoyRole, role: envoyRole, values: map[measure]float64{}}
	if err := m.atRest(ctx, s.envoyPid, func() error {
		var memory struct {
			Allocated float64 `json:"allocated,string"`
		}
		text, err := fetch(ctx, request{addr: s.envoyAdmin, path: "/memory"})
		if err == nil {
			err = json.Unmarshal(text, &memory)
		}
		m.lower(heap, memory.Allocated)
		return err
	}); err != nil {
		return m, err
	}
	metrics, err := scrape(ctx, s.envoyAdmin, "/stats/prometheus")
	m.values[series] = float64(len(metrics))
	return m, err
}

// childOf returns the only child of a process.
func childOf(pid int) (int, error) {
	lists, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	var children []string
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have ended
		children = append(children, strings.Fields(string(text))...)
	}
	if err != nil || len(children) != 1 {
		return 0, errors.Join(fmt.Errorf("the agent has %d child processes", len(children)), err)
	}
	return strconv.Atoi(children[0])
}

// sizeOf returns the bytes of the files in a directory. Files may vanish meanwhile.
func sizeOf(dir string) (size float64, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if err == nil && info.Mode().IsRegular() {
			size += float64(info.Size())
		} else if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return size, err
}

// keep saves a cycle's samples, heap profiles and metrics, for finding a leak.
func (s *site) keep(ctx context.Context, cycle int, samples []sample) error {
	var table strings.Builder
	for _, m := range samples {
		fmt.Fprintf(&table, "%d\t%s", cycle+1, m.name)
		for what := range measures {
			fmt.Fprintf(&table, "\t%.0f", m.values[what])
		}
		table.WriteString("\n")
	}
	dir := filepath.Join(s.dir, fmt.Sprintf("cycle-%03d", cycle+1))
	errs := []error{os.Mkdir(dir, 0o700)}
	save := func(name string, data []byte, err error) {
		errs = append(errs, err, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	save("samples.tsv", []byte(table.String()), nil)
	text, err := fetch(ctx, request{addr: s.envoyAdmin, path: "/stats"})
	save("envoy.metrics", text, err)
	for _, p := range s.processes {
		text, err := fetch(ctx, request{addr: p.ops, path: "/metrics"})
		save(p.name+".metrics", text, err)
		if p.hasProfiles() {
			profile, err := p.heapProfile(ctx)
			save(p.name+".heap", profile, err)
		}
	}
	return errors.Join(errs...)
}
