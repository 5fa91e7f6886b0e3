package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// stopLimit is how long a process may take to exit after SIGTERM, whatever its log's reader does. Kubernetes
// kills it after 30 s.
const stopLimit = 20 * time.Second

// readerFault is one way in which a log's reader fails.
type readerFault struct {
	inject func(*logPipe)
	// percent is the share of each source's lines that the process then logs.
	percent int
}

// logFaults stall and close the reader of each kind of process's stdout and stderr.
func logFaults() (faults []fault) {
	stall := readerFault{inject: (*logPipe).stallReader, percent: 100}
	// A closed pipe fails the first write, so fewer lines do.
	closure := readerFault{inject: (*logPipe).closeReader, percent: 10}
	for _, command := range []string{"server", "relay", "agent", "gateway"} {
		faults = append(faults,
			fault{row: "26", name: command + "'s log reader stalls", weight: 1, run: breakLogReader(command, stall)},
			fault{row: "26", name: command + "'s log reader closes", weight: 1, run: breakLogReader(command, closure)})
	}
	return faults
}

// breakLogReader restarts a process on a pipe, breaks the pipe's reader and makes the process log. The process must
// keep working, and then stop in time. Its next run logs to its file again.
func breakLogReader(command string, f readerFault) func(context.Context, *world, *rand.Rand) error {
	return func(ctx context.Context, w *world, random *rand.Rand) error {
		t := w.newLogTarget(command, random)
		pipe, err := newLogPipe(t.log)
		if err != nil {
			return err
		}
		defer pipe.close()
		if err := t.attach(ctx, pipe); err != nil {
			return err
		}
		envoyRuns := nothing
		if command == "agent" {
			if envoyRuns, err = watchEnvoy(t.program); err != nil {
				return err
			}
		}
		if err := t.checkSources(ctx); err != nil {
			return err
		}
		f.inject(pipe)
		err = t.overflow(ctx, pipe, f.percent)
		if err == nil {
			err = t.works(ctx)
		}
		// A death explains the other errors, so it comes first.
		if err := errors.Join(w.deaths(), envoyRuns(), err); err != nil {
			return err
		}
		return t.detach(ctx, pipe)
	}
}

// logTarget is the process whose log reader fails.
type logTarget struct {
	*program
	sources []logSource
	// pipeFlags are the further flags of its run on the pipe.
	pipeFlags []string
	// restart stops the process by SIGTERM, calls meanwhile, and starts it again.
	restart func(ctx context.Context, meanwhile func() error) error
	// works checks that the process does its job.
	works func(ctx context.Context) error
}

func (w *world) newLogTarget(command string, random *rand.Rand) *logTarget {
	if command == "server" {
		return w.serverTarget(pick(random, w.members()))
	}
	return w.siteTarget(w.sites.last(command))
}

func (w *world) serverTarget(n *node) *logTarget {
	return &logTarget{
		program:   &n.program,
		sources:   []logSource{reloadErrors(&n.program)},
		pipeFlags: []string{"--config", settingsFile(&n.program)},
		restart:   func(ctx context.Context, meanwhile func() error) error { return w.restart(ctx, n, meanwhile) },
		works:     func(ctx context.Context) error { return w.canLead(ctx, n) },
	}
}

// canLead makes a server the leader, which Raft logs, and checks that changes then reach the data planes.
func (w *world) canLead(ctx context.Context, n *node) error {
	err := until(ctx, convergeLimit, "row 26: "+n.id+" leads and accepts a write", func() error {
		leader, err := w.leader(ctx, healLimit)
		if err == nil && leader != n {
			err = w.transferLeader(ctx, leader, n.id)
		}
		if err != nil {
			return err
		}
		return w.probeWrite(ctx, n)
	})
	if err != nil {
		return err
	}
	return w.sites.progress(ctx)
}

func (w *world) siteTarget(p *site) *logTarget {
	t := &logTarget{
		program:   &p.program,
		sources:   []logSource{reloadErrors(&p.program)},
		pipeFlags: []string{"--config", settingsFile(&p.program)},
		restart: func(ctx context.Context, meanwhile func() error) error {
			return w.sites.restart(ctx, p, false, meanwhile)
		},
		works: func(ctx context.Context) error { return w.sites.reaches(ctx, p, convergeLimit) },
	}
	if p.command != "relay" {
		t.sources = append(t.sources, accessLog(p))
		t.pipeFlags = append(t.pipeFlags, "--max-heap", maxHeapMB)
	}
	return t
}

// attach restarts the process with its output on the pipe.
func (t *logTarget) attach(ctx context.Context, pipe *logPipe) error {
	err := t.restart(ctx, func() error {
		t.output, t.flags = pipe.writer, t.pipeFlags
		return writeLogLevel(t.program, "info")
	})
	if err != nil {
		return err
	}
	// A process that works has read its settings and handles SIGHUP.
	return t.works(ctx)
}

// checkSources shows that each source logs as much as it should, which cannot be seen once the reader is broken.
func (t *logTarget) checkSources(ctx context.Context) error {
	for _, source := range t.sources {
		if err := source.check(ctx, t.program); err != nil {
			return err
		}
	}
	return nil
}

// overflow makes the process log a share of each source's lines, and checks that the pipe takes no more.
func (t *logTarget) overflow(ctx context.Context, pipe *logPipe, percent int) error {
	for _, source := range t.sources {
		source.lines = source.lines * percent / 100
		if err := source.overflow(ctx); err != nil {
			return violated("row 26: %s of %s: %v", source.name, t.id, err)
		}
	}
	return until(ctx, convergeLimit, "row 26: the log of "+t.id+" is blocked", pipe.refusesWrites)
}

// detach stops the process while its reader is still broken, and starts it as it was before attach.
func (t *logTarget) detach(ctx context.Context, pipe *logPipe) error {
	began := time.Now()
	return t.restart(ctx, func() error {
		if took := time.Since(began); took > stopLimit {
			return violated("row 26: %s stopped %s after SIGTERM, want %s at most", t.id, ms(took), stopLimit)
		}
		if err := t.exitError(); err != nil {
			return violated("row 26: %s did not stop cleanly after SIGTERM: %v", t.id, err)
		}
		pipe.close()
		t.output, t.flags = nil, nil
		return nil
	})
}
