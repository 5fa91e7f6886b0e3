package cli

import (
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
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

// resolveToRun is resolve for a command that logs.
func (a *app) resolveToRun(cmd *cobra.Command, settings []setting, file string) ([]resolved, error) {
	values, err := a.resolve(cmd, settings, file)
	if strings.EqualFold(valuesOf(values)["log_format"], "json") {
		a.useJSONLog()
	}
	return values, err
}

// reloadOnHangup reads the settings again at each SIGHUP, until stop is called. It applies the log
// level and logs which other changes need a restart.
func (a *app) reloadOnHangup(cmd *cobra.Command, log *slog.Logger, settings []setting, file string, started []resolved) (stop func()) {
	return onHangup(func() {
		now, err := a.resolve(cmd, settings, file)
		if err == nil {
			err = a.logLevel.UnmarshalText([]byte(valuesOf(now)["log_level"]))
		}
		if err != nil {
			log.Error("cannot reload the settings; the old ones remain in effect", "error", err)
			return
		}
		var waiting []string
		for i, s := range now {
			if s.Key != "log_level" && s.Value != started[i].Value {
				waiting = append(waiting, s.Key)
			}
		}
		log.Info("settings reloaded", "log_level", a.logLevel.Level())
		if len(waiting) > 0 {
			log.Warn("changed settings need a restart", "settings", waiting)
		}
	})
}

// ignoreHangups is for commands whose only settings are flags.
func ignoreHangups(log *slog.Logger) (stop func()) {
	return onHangup(func() { log.Info("SIGHUP has no effect: renewed certificates are reloaded without it") })
}

// onHangup calls do at each SIGHUP, which would otherwise end the process, until stop is called.
func onHangup(do func()) (stop func()) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for range hangups {
			do()
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
		<-ended
	}
}
