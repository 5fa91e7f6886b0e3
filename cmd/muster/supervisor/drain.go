package supervisor

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	// quietTime is how long nothing must be open before Envoy is stopped. It covers a connection whose
	// first request is still on its way, and lets Envoy flush its access logs.
	quietTime = time.Second
	// parentStatsLag is how much later the gauges of a hot restart's parent appear in its successor's.
	parentStatsLag = 5 * time.Second
)

// drain lets Envoy accept connections until accepting ends. It then waits until no request or TCP
// connection is open, or until serving ends. Idle HTTP connections do not delay it.
func (s *Supervisor) drain(accepting, serving context.Context) {
	if !s.current.running() {
		return
	}
	active, err := s.admin.listeners(serving)
	if (err == nil && len(active) == 0) || notListening(err) || s.cfg.AdminSocket == "" {
		return // it has not begun to serve, or cannot be drained
	}
	s.cfg.Logger.Info("draining Envoy", "shutdown_delay", s.cfg.ShutdownDelay, "drain_time", s.cfg.DrainTime)
	// From now on each response closes its connection, with "Connection: close" or GOAWAY.
	err = s.admin.post(serving, "/healthcheck/fail")
	select {
	case <-accepting.Done():
	case <-s.current.done:
		return
	}
	if err := errors.Join(err, s.admin.post(serving, "/drain_listeners")); err != nil {
		s.cfg.Logger.Warn("Envoy's listeners cannot be drained", "error", err)
	}
	for busyAt := time.Now(); sleep.Interruptible(serving, pollInterval, s.current.done); {
		quiet := quietTime
		if s.parent.running() {
			quiet += parentStatsLag
		}
		if busy, err := s.admin.busy(serving); busy || err != nil {
			busyAt = time.Now()
		} else if time.Since(busyAt) >= quiet {
			return
		}
	}
	if s.current.running() {
		s.cfg.Logger.Warn("the drain time is over; closing the remaining connections")
	}
}
