package cli

import (
	"log/slog"
	"strings"
)

// newLogger makes the logger of a long-running command.
func (a *app) newLogger(level, format string) (*slog.Logger, error) {
	if err := a.logLevel.UnmarshalText([]byte(level)); err != nil {
		return nil, usagef("log level %q is not one of debug, info, warn, error", level)
	}
	opts := &slog.HandlerOptions{Level: &a.logLevel}
	switch strings.ToLower(format) {
	case "text":
		return slog.New(slog.NewTextHandler(a.env.Stderr, opts)), nil
	case "json":
		a.useJSONLog()
		return slog.New(slog.NewJSONHandler(a.env.Stderr, opts)), nil
	}
	return nil, usagef("log format %q is not one of text, json", format)
}

// useJSONLog writes the command's own messages as log lines, at any log level, so that stderr is
// JSON only.
func (a *app) useJSONLog() { a.jsonLog = slog.New(slog.NewJSONHandler(a.env.Stderr, nil)) }
