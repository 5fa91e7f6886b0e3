package daemonlog

import (
	"context"
	"io"
	"log" // vet:allow libraries write to its default logger
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"google.golang.org/grpc/grpclog"

	"github.com/musterhq/muster/internal/logqueue"
)

// Stderr adds a queue for standard error to a set, and returns it. Flush the set before the process exits.
//
// If stderr is the process's own, a closed pipe on it or on standard output no longer ends the process, and
// the default loggers of the standard library and of gRPC use the queue too. Call it before gRPC is used.
func Stderr(logs *logqueue.Set, stderr io.Writer) io.Writer {
	queue := logs.Stream(logqueue.Stderr, stderr)
	if stderr != os.Stderr {
		return queue
	}
	// Unlike signal.Ignore, this is not inherited by child processes.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if log.Writer() == os.Stderr {
		log.SetOutput(queue)
	}
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" { // whoever debugs gRPC gets its own logger
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, queue))
	}
	return queue
}

// Announce logs that a command starts, and then why it stops if ctx ends. It does so at any log level, because
// without these lines a stop looks like a kill. Call the result when the command has ended.
func Announce(ctx context.Context, logger *slog.Logger, command, version string) (done func()) {
	logger = slog.New(anyLevel{logger.Handler()})
	logger.Info("starting", "command", command, "version", version, "pid", os.Getpid())
	logged := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		defer close(logged)
		logger.Info("stopping", "reason", context.Cause(ctx).Error())
	})
	return func() {
		if ctx.Err() != nil || !cancel() {
			<-logged
		}
	}
}

type anyLevel struct{ slog.Handler }

func (anyLevel) Enabled(context.Context, slog.Level) bool { return true }
