package cmdline

import (
	"log/slog"
	"strings"
)

// NewLogger makes the logger of a long-running command.
func (a *App) NewLogger(level, format string) (*slog.Logger, error) {
	if err := a.LogLevel.UnmarshalText([]byte(level)); err != nil {
		return nil, Usagef("log level %q is not one of debug, info, warn, error", level)
	}
	opts := &slog.HandlerOptions{Level: &a.LogLevel}
	switch strings.ToLower(format) {
	case "text":
		return slog.New(slog.NewTextHandler(a.Env.Stderr, opts)), nil
	case "json":
		a.UseJSONLog()
		return slog.New(slog.NewJSONHandler(a.Env.Stderr, opts)), nil
	}
	return nil, Usagef("log format %q is not one of text, json", format)
}

// UseJSONLog writes the command's own messages as log lines, at any log level, so that stderr is
// JSON only.
func (a *App) UseJSONLog() { a.jsonLog = slog.New(slog.NewJSONHandler(a.Env.Stderr, nil)) }
