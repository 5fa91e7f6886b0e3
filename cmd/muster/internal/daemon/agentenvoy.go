package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/sockets"
	"github.com/musterhq/muster/cmd/muster/supervisor"
	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/relay"
	"github.com/musterhq/muster/wire"
)

// probedShutdownDelay is the default of --shutdown-delay for an agent whose readiness can be probed.
const probedShutdownDelay = 5 * time.Second

// agentEnvoy are the flags of the Envoy that an agent runs.
type agentEnvoy struct {
	bootstrap.Envoy
	path                     string
	args                     []string
	shutdownDelay, drainTime time.Duration
	requireRevision          bool
	limits                   planeLimits
}

func (e *agentEnvoy) add(fl *pflag.FlagSet) {
	fl.StringVar(&e.path, "envoy", "", "path of the Envoy binary to run, or a name to look up in PATH; empty runs none")
	fl.StringVar(&e.AgentSocket, "socket", "", "Unix socket on which the Envoy calls plugins, accessible to the agent's user and group (default agent.sock in --data-dir)")
	fl.DurationVar(&e.shutdownDelay, "shutdown-delay", 0, "how long Envoy keeps accepting connections after SIGTERM while readiness fails (default "+probedShutdownDelay.String()+" with --ops-addr, otherwise 0s)")
	fl.DurationVar(&e.drainTime, "drain-time", supervisor.DefaultDrainTime, "how long open requests may continue at shutdown, after a hot restart, or after a change of their listener")
	fl.BoolVar(&e.requireRevision, "require-revision", false, "with --envoy, fail readiness until Envoy has the group's first revision or a later one")
	e.limits.envoy = true
	e.limits.add(fl)
	sharedEnvoyFlags(fl, &e.Envoy, "port for the read-only part of Envoy's admin interface")
}

// complete validates the flags and sets the defaults that depend on others.
func (e *agentEnvoy) complete(fl *pflag.FlagSet, opsAddr string) error {
	if opsAddr != "" && !fl.Changed("shutdown-delay") {
		e.shutdownDelay = probedShutdownDelay
	}
	if err := checkShutdownFlags(e.shutdownDelay, e.drainTime); err != nil {
		return err
	}
	if e.path == "" && len(e.Labels) > 0 {
		return cmdline.Usagef("--label needs --envoy; for an Envoy that you run yourself, pass it to `muster bootstrap envoy`")
	}
	return cmp.Or(e.limits.check(), checkSharedEnvoyFlags(fl, e.Envoy))
}

func checkShutdownFlags(delay, drain time.Duration) error {
	if delay < 0 || drain <= 0 {
		return cmdline.Usagef("--shutdown-delay must not be negative, and --drain-time must be greater than 0")
	}
	return nil
}

// socketDir returns the directory for an agent's Unix sockets: dataDir, or a temporary directory if the
// path of dataDir is too long, or its file system has no sockets or is remote. A link then leads to admin.sock.
func socketDir(dataDir string) (dir string, remove func(), err error) {
	link := filepath.Join(dataDir, "admin.sock")
	if _, err := os.Readlink(link); err == nil {
		if conn, err := net.Dial("unix", link); err == nil {
			_ = conn.Close() // another agent runs here, and this one is about to be refused
		} else {
			_ = os.Remove(link) // Envoy replaces it if it can
		}
	}
	if dir, err = filepath.Abs(dataDir); err == nil && os.MkdirAll(dir, 0o700) == nil && sockets.Probe(dir) == nil && !disk.Remote(dir) {
		return dir, func() {}, nil
	}
	if dir, err = sockets.TempDir("muster-agent-", sockets.Probe); err != nil {
		return "", nil, fmt.Errorf("--data-dir cannot hold sockets, and there is no temporary directory: %w", err)
	}
	_ = os.Symlink(filepath.Join(dir, "admin.sock"), link) // only for operators
	return dir, func() { _ = os.RemoveAll(dir) }, nil
}

// supervise returns the supervisor of an agent's Envoy.
func (e agentEnvoy) supervise(env cmdline.Env, r *relay.Relay, cfg relay.Config, host *extension.Host) *supervisor.Supervisor {
	e.Group, e.NodeID, e.Servers = cfg.Groups[0], cfg.ID, []string{cfg.Addr}
	e.ConfigYAML, _ = supervisor.Argument(e.args, "--config-yaml")
	e.Supervised, e.LogsThroughAgent = true, true
	e.MaxHeapMB, e.MaxConnections = e.limits.on(thisMachine(), cfg.Logger)
	if strings.Contains(e.path, "/") {
		e.path = env.Path(e.path)
	}
	var configured func() bool
	if e.requireRevision {
		configured = r.HasRevision
	}
	dir := filepath.Clean(cfg.DataDir)
	if disk.Remote(dir) {
		dir = filepath.Dir(e.AdminSocket) // Envoy must be able to restart while the volume hangs
	}
	return supervisor.New(supervisor.Config{
		Path: e.path, Args: e.args, Dir: dir, Output: env.Stdout, Logger: cfg.Logger, LogDir: e.LogDir, Logs: host.Logs,
		Bootstrap:   func(start time.Time) ([]byte, error) { e.Started = start; return e.YAML() },
		AdminSocket: e.AdminSocket, SetAdminSocket: func(path string) { e.AdminSocket = path },
		Rejected: r.ListenerRejected, Configured: configured, Metrics: r.Metrics(), ReportDependency: host.ReportDependency,
		ShutdownDelay: e.shutdownDelay, DrainTime: e.drainTime,
		Served: r.Served, FlushOnAdmin: e.FlushesOnAdmin(), MaxConnections: e.MaxConnections, MaxHeapMB: e.MaxHeapMB,
	})
}

// failingOf reports an Envoy that sheds load or cannot write its logs, and a hung disk of its log files. envoy is nil if the agent runs none.
func failingOf(envoy *supervisor.Supervisor) []*musterv1.FailingDependency {
	if envoy == nil {
		return nil
	}
	failing := append(envoy.FailingLogDisk(), envoy.FailingLogBuffer()...)
	if o, overloaded := envoy.Overloaded(); overloaded {
		failing = append(failing, &musterv1.FailingDependency{Kind: wire.OverloadedEnvoy, Address: o.Resource, Since: timestamppb.New(o.Since), Cause: o.Cause})
	}
	return failing
}

// runWithEnvoy runs an agent and its Envoy until ctx ends or either fails. The agent stops last, because
// a draining Envoy still needs its configuration and plugins.
func runWithEnvoy(ctx context.Context, agent, envoy func(context.Context) error) error {
	agentCtx, stopAgent := context.WithCancelCause(context.WithoutCancel(ctx))
	envoyCtx, stopEnvoy := context.WithCancel(ctx)
	defer stopEnvoy()
	ended := make(chan error, 1)
	go func() {
		defer stopEnvoy()
		ended <- agent(agentCtx)
	}()
	err := envoy(envoyCtx)
	stopAgent(err)
	return errors.Join(err, <-ended)
}
