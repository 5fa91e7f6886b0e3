package cmdline

import (
	"context"
	"log/slog"

	"github.com/musterhq/muster/internal/daemonlog"
)

// QueueStderr keeps standard error from stopping a long-running command. Call it once, before anything is logged.
func (a *App) QueueStderr() { a.Env.Stderr = daemonlog.Stderr(&a.Logs, a.Env.Stderr) }

// Announce logs the start of a long-running command, its stop, and the lines that its logs drop.
func (a *App) Announce(ctx context.Context, log *slog.Logger) {
	a.Logs.LogTo(log)
	ctx, a.stopping = context.WithCancelCause(ctx)
	a.announced = daemonlog.Announce(ctx, log, a.Command, a.Version)
}

// Stopping logs why an announced command stops by itself, unless a signal has come first.
func (a *App) Stopping(reason error) { a.stopping(reason) }

// FlushLogs writes the last lines of a command that has ended.
func (a *App) FlushLogs() {
	if a.announced != nil {
		a.announced()
	}
	a.Logs.Flush()
}
