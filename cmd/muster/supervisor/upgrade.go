package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/wire"
)

// takeOverTime is how long the new process of a hot restart may take to initialize.
const takeOverTime = time.Minute

// replaced reports whether there is a file at Path that has not been tried and is no longer being written.
func (s *Supervisor) replaced() bool {
	info, err := os.Stat(s.cfg.Path)
	return err == nil && !same(info, s.seen) && time.Since(info.ModTime()).Abs() >= fileInterval
}

// adopt makes the file at Path the program to start, and the last one that ran its fallback.
func (s *Supervisor) adopt() bool {
	next, err := openProgram(s.cfg.Path)
	if err != nil {
		s.cfg.Logger.Error("the new Envoy binary cannot be read", "error", err)
		return false
	}
	s.seen = next.info
	s.upgradeFailed.Set(0)
	if s.current.program == s.fallback { // s.program has never run
		s.use(next, s.fallback)
	} else {
		s.use(next, s.program)
	}
	return true
}

// reject returns to the previous program, if there is one.
func (s *Supervisor) reject(why error) {
	if s.fallback == nil {
		return
	}
	s.cfg.Logger.Error("the new Envoy binary failed; the previous one is used until the file is replaced again", "program", s.cfg.Path, "error", why)
	s.upgradeFailed.Set(1)
	s.use(s.fallback, nil)
}

// use sets the program and its fallback, and closes the files that are no longer needed.
func (s *Supervisor) use(next, fallback *program) {
	for _, old := range []*program{s.program, s.fallback} {
		if old != nil && old != next && old != fallback {
			_ = old.file.Close()
		}
	}
	s.program, s.fallback = next, fallback
}

// upgrade performs a hot restart if the program was replaced.
func (s *Supervisor) upgrade(ctx context.Context) {
	if s.replaced() {
		s.handOver(ctx, s.adopt)
	}
}

// handOver performs a hot restart to s.program, if one is possible now and begin then returns true. If it leaves
// the current process stopped, Run replaces the process.
func (s *Supervisor) handOver(ctx context.Context, begin func() bool) {
	if s.parent.running() {
		return
	}
	old := s.current
	if s.cfg.AdminSocket != "" {
		call, cancel := context.WithTimeout(ctx, adminTimeout)
		defer cancel()
		active, err := s.admin.listeners(call)
		if err != nil {
			return // tried again at the next tick
		}
		old.listeners = active
		if len(active) == 0 {
			old.stop() // it serves nothing, and cannot hand over while it initializes
			return
		}
	}
	if !begin() {
		return
	}
	next, err := s.program.hotRestartVersion(ctx)
	if err != nil {
		s.reject(err)
		return
	}
	if running, err := old.program.hotRestartVersion(ctx); err == nil && running != next {
		s.cfg.Logger.Warn("the new Envoy cannot take over from the running one, and will start when that one exits", "running", running, "new", next)
		return
	}
	s.standIn.Store(&standIn{old, old.listeners})
	if err := s.hotRestart(ctx); err != nil {
		s.reject(err)
	}
	if s.current == old {
		s.standIn.Store(nil)
	}
}

// hotRestart starts a successor of the current process and waits until it serves the same listeners.
// It stops a successor that does not.
func (s *Supervisor) hotRestart(ctx context.Context) error {
	if err := s.start(s.current); err != nil || s.cfg.AdminSocket == "" {
		return err
	}
	err := s.awaitTakeOver(ctx)
	if err != nil {
		s.current.stop()
	}
	return err
}

func (s *Supervisor) awaitTakeOver(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, takeOverTime)
	defer cancel()
	for sleep.Interruptible(ctx, pollInterval, s.current.done) {
		if !s.admin.live(ctx, s.current.epoch) {
			continue
		}
		s.standIn.Store(nil) // the parent has closed its listeners
		active, err := s.admin.listeners(ctx)
		if err != nil {
			continue
		}
		for name := range s.parent.listeners {
			if !active[name] && !strings.HasPrefix(name, wire.InternalTLS) { // which an Envoy before 1.40 does not get
				return fmt.Errorf("it does not serve the listener %q", name)
			}
		}
		return nil
	}
	if s.current.running() {
		return errors.New("it did not initialize in time")
	}
	return s.current.exitError()
}

func (p *process) exitError() error {
	if p.err == nil {
		return errors.New("exit status 0")
	}
	return p.err
}

// rollBack handles the exit of the current process. It reports whether an Envoy serves again, which
// is possible without a pause while the parent of a hot restart still runs.
func (s *Supervisor) rollBack(ctx context.Context) bool {
	defer s.standIn.Store(nil)
	failed, parent := s.current, s.parent
	s.exits.Inc()
	s.cfg.Logger.Error("Envoy is no longer running", "pid", failed.pid, "error", failed.exitError())
	switch {
	case failed.program != s.program:
	case time.Since(failed.began) < settledAfter:
		s.reject(failed.exitError())
	default:
		s.use(s.program, nil) // the upgrade has succeeded, and later crashes must not undo it
	}
	if !parent.running() || parent.rescued {
		return false
	}
	s.current, s.parent = parent, nil
	s.socket.Store(&parent.socket)
	call, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if s.cfg.AdminSocket == "" || s.admin.live(call, parent.epoch) {
		return true // the successor failed before it took anything over
	}
	// The parent has closed its admin interface, and perhaps its listeners, and cannot reopen them.
	// Another hot restart lets it finish its requests.
	parent.rescued = true
	if err := s.hotRestart(ctx); err != nil {
		s.cfg.Logger.Error("the previous Envoy binary cannot take over either", "error", err)
		return false
	}
	return true
}
