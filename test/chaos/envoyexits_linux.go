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

var envoyStarted = regexp.MustCompile(`"Envoy started".*"pid":(\d+)`)

// envoyPID returns the process ID of the first Envoy that an agent's last run has started.
func envoyPID(agent *program) (int, error) {
	found := envoyStarted.FindStringSubmatch(agent.lastRun())
	if found == nil {
		return 0, errors.New("the agent does not log the pid of its Envoy")
	}
	return strconv.Atoi(found[1])
}

// watchEnvoy returns a check that an agent's Envoy still runs. Unlike envoyExit, the check needs no log.
func watchEnvoy(agent *program) (check func() error, err error) {
	pid, err := envoyPID(agent)
	if err != nil {
		return nil, err
	}
	return func() error {
		if err := syscall.Kill(pid, 0); err != nil {
			return violated("the Envoy of %s exited: %v", agent.id, err)
		}
		return nil
	}, nil
}

// proveEnvoyExit kills an Envoy while failed requests are excused, and lets its agent restart it.
func proveEnvoyExit(ctx context.Context, w *world, _ *rand.Rand) error {
	p := w.sites.last("agent")
	p.outages.Add(1)
	defer p.outages.Add(1)
	pid, err := envoyPID(&p.program)
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return err
	}
	err = until(ctx, healLimit, "the agent restarts Envoy", func() error {
		if len(envoyStarted.FindAllString(p.lastRun(), 2)) < 2 {
			return errors.New("it has not")
		}
		return nil
	})
	return errors.Join(err, p.await(ctx))
}
