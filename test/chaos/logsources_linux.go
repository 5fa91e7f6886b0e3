package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	// paddingBytes makes a log line as long as a hundred usual ones.
	paddingBytes = 40_000
	// maxHeapMB is a data plane's heap limit, which the lines of accessLog exceed together.
	maxHeapMB = "64"
)

// logSource makes a process log long lines.
type logSource struct {
	name string
	// emit causes one line, which contains padding.
	emit    func() error
	padding string
	// In overflow, each of the senders calls emit for so many lines, with a pause of interval before each.
	senders, lines int
	interval       time.Duration
}

// check waits until a line of the source is in a program's log file.
func (s logSource) check(ctx context.Context, p *program) error {
	return until(ctx, convergeLimit, fmt.Sprintf("row 26: %s of %s reaches a working reader", s.name, p.id), func() error {
		if strings.Contains(p.lastRun(), s.padding) {
			return nil
		}
		return errors.Join(errors.New("the log has no long line"), s.emit())
	})
}

// overflow emits all lines, and returns the error of any one sender.
func (s logSource) overflow(ctx context.Context) error {
	errs := make([]error, s.senders)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = s.send(ctx) })
	}
	wg.Wait()
	return cmp.Or(errs...)
}

func (s logSource) send(ctx context.Context) error {
	for i := 1; i <= s.lines && sleep.For(ctx, s.interval); i++ {
		if err := s.emit(); err != nil {
			return fmt.Errorf("line %d of %d: %w", i, s.lines, err)
		}
	}
	return ctx.Err()
}

// reloadErrors fills a process's own log, on stderr: at each SIGHUP it quotes the invalid log level of its
// settingsFile, and keeps its settings. The signals are spaced because pending ones merge.
func reloadErrors(p *program) logSource {
	level := strings.Repeat("x", paddingBytes)
	return logSource{name: "the log", padding: level, senders: 1, lines: 400, interval: 10 * time.Millisecond, emit: func() error {
		if err := writeLogLevel(p, level); err != nil {
			return err
		}
		return p.signal(syscall.SIGHUP)
	}}
}

func settingsFile(p *program) string { return p.log + ".yaml" }

// writeLogLevel replaces the settingsFile atomically, since the process may be reading it.
func writeLogLevel(p *program, level string) error {
	next := settingsFile(p) + ".next"
	if err := os.WriteFile(next, []byte("log_level: "+level+"\n"), 0o600); err != nil {
		return err
	}
	return os.Rename(next, settingsFile(p))
}

// accessLog fills a data plane's access log, on stdout. Every request must succeed.
func accessLog(p *site) logSource {
	request := probe{path: "/open", userAgent: strings.Repeat("y", paddingBytes), want: http.StatusOK}
	return logSource{name: "the access log", padding: request.userAgent, senders: 20, lines: 90, emit: func() error {
		_, err := request.send(connecting, p.origin())
		return err
	}}
}
