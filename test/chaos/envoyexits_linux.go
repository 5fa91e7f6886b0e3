package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"syscall"
)

// What an agent logs when its Envoy has exited unasked, and what Envoy prints when it crashes, also during a shutdown.
const (
	envoyGone    = "Envoy is no longer running"
	envoyCrashed = "Caught "
)

// envoyExit returns a violation if an agent's Envoy has exited since the last call, even if it was restarted.
func (s *site) envoyExit() error {
	if s.command != "agent" {
		return nil
	}
	log, err := s.unreadLog()
	if err != nil {
		return err
	}
	for _, mark := range []string{envoyCrashed, envoyGone} {
		if i := strings.Index(log, mark); i >= 0 {
			return violated("the Envoy of %s exited: %s", s.id, log[i:min(len(log), i+600)])
		}
	}
	return nil
}

// proveEnvoyExit kills an Envoy while failed requests are excused, and lets its agent restart it.
func proveEnvoyExit(ctx context.Context, w *world, _ *rand.Rand) error {
	p := w.sites.last("agent")
	p.outages.Add(1)
	defer p.outages.Add(1)
	started := regexp.MustCompile(`"Envoy started".*"pid":(\d+)`)
	found := started.FindStringSubmatch(p.lastRun())
	if found == nil {
		return errors.New("the agent does not log the pid of its Envoy")
	}
	pid, err := strconv.Atoi(found[1])
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return err
	}
	err = until(ctx, healLimit, "the agent restarts Envoy", func() error {
		if len(started.FindAllString(p.lastRun(), 2)) < 2 {
			return errors.New("it has not")
		}
		return nil
	})
	return errors.Join(err, p.await(ctx))
}
