package code

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
)

// The values of the metric's label.
const (
	reasonError    = "error"
	reasonSteps    = "steps"
	reasonMemory   = "memory"
	reasonDepth    = "depth"
	reasonOverload = "overload"
)

// The limits of the log for each use of a plugin.
const (
	linesPerSecond = 100
	maxLine        = 4096
)

// failureResponse returns the answer to an error of code.
func failureResponse(err error) *extension.Response {
	if unread, is := errors.AsType[bodyError](err); is {
		return extension.Unreadable(unread)
	}
	if errors.Is(err, errOverloaded) || errors.Is(err, errEnded) {
		return extension.Text(http.StatusServiceUnavailable, "")
	}
	return extension.Text(http.StatusInternalServerError, "")
}

// report records the outcome of a phase of a plugin, for the log, the metrics and `muster dp status`. err is nil after a success.
func (rt *Runtime) report(u *use, phase luaapi.Phase, err error) {
	if _, unread := errors.AsType[bodyError](err); unread || errors.Is(err, context.Canceled) { // the client's doing
		return
	}
	rt.host.ReportDependency(codeconfig.DependencyKind, u.title, publicError(err))
	if err == nil {
		return
	}
	rt.failures.WithLabelValues(reasonOf(err)).Inc()
	if u.errors.allow(1) {
		rt.host.Logger.Error("Lua code failed", "plugin", u.Plugin, "object", u.Object, "phase", phase, "error", shortened(err.Error()))
	}
}

// publicError returns what every reader of the group may know of an error, or nil. Its message can quote a client's token or a secret.
func publicError(err error) error {
	if err == nil {
		return nil
	}
	what := "an error; the data plane's log has its message"
	for _, known := range []error{lua.ErrSteps, lua.ErrMemory, lua.ErrDepth, errOverloaded} {
		if errors.Is(err, known) {
			what = known.Error()
		}
	}
	public := &lua.Error{Message: what}
	if at, is := errors.AsType[*lua.Error](err); is {
		public.Chunk, public.Line = at.Chunk, at.Line
	}
	return public
}

func reasonOf(err error) string {
	switch {
	case errors.Is(err, lua.ErrSteps):
		return reasonSteps
	case errors.Is(err, lua.ErrMemory):
		return reasonMemory
	case errors.Is(err, lua.ErrDepth):
		return reasonDepth
	case errors.Is(err, errOverloaded):
		return reasonOverload
	}
	return reasonError
}

// Log has nginx's levels. APISIX hides info by default, and code logs requests with it, so it counts as debug.
func (r *request) Log(level int, text string) {
	const warn, notice = 5, 6
	severity := slog.LevelDebug
	switch {
	case level < warn:
		severity = slog.LevelError
	case level == warn:
		severity = slog.LevelWarn
	case level == notice:
		severity = slog.LevelInfo
	}
	switch rt := r.execution.runtime; {
	case !rt.host.Logger.Enabled(r.ctx, severity):
	case r.use.lines.allow(linesPerSecond):
		rt.host.Logger.Log(r.ctx, severity, "Lua code logged", "plugin", r.use.Plugin, "object", r.use.Object, "text", shortened(text))
	default:
		rt.dropped.add(r.use)
	}
}

func shortened(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxLine)], "?") }

// logLimit counts the lines of the current second.
type logLimit struct {
	mu     sync.Mutex
	second int64
	lines  int
}

// allow reports whether another line may be logged.
func (l *logLimit) allow(perSecond int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now().Unix(); now != l.second {
		l.second, l.lines = now, 0
	}
	l.lines++
	return l.lines <= perSecond
}
