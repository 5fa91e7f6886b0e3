package daemon

import (
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// loadToRun loads the settings of a long-running command, begins its log, and warns of settings without a value.
func loadToRun(a *cmdline.App, cmd *cobra.Command, load settingsLoader) ([]resolved, error) {
	a.QueueStderr()
	values, err := load(cmd)
	v := valuesOf(values)
	if strings.EqualFold(v["log_format"], "json") {
		a.UseJSONLog()
	}
	if err != nil {
		return nil, err
	}
	log, err := a.NewLogger(v["log_level"], v["log_format"])
	if err != nil {
		return nil, err
	}
	a.Announce(cmd.Context(), log)
	warnOfBlanks(log, values)
	return values, nil
}

// reloadOnHangup reads the settings again at each SIGHUP, until stop is called. It applies the log
// level and logs which other changes need a restart.
func reloadOnHangup(a *cmdline.App, cmd *cobra.Command, log *slog.Logger, settings []Setting, file string, started []resolved) (stop func()) {
	return onHangup(func() {
		now, err := resolve(a.Env, cmd, settings, file)
		if err == nil {
			err = a.LogLevel.UnmarshalText([]byte(valuesOf(now)["log_level"]))
		}
		if err != nil {
			log.Error("cannot reload the settings; the old ones remain in effect", "error", err)
			return
		}
		warnOfBlanks(log, now)
		var waiting []string
		for i, s := range now {
			if s.Key != "log_level" && s.Value != started[i].Value && !strings.HasPrefix(s.Source, "--") {
				waiting = append(waiting, s.Key)
			}
		}
		log.Info("settings reloaded", "log_level", a.LogLevel.Level())
		if len(waiting) > 0 {
			log.Warn("changed settings need a restart", "settings", waiting)
		}
	})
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
