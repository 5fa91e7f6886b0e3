package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Config describes an Envoy. Path, Bootstrap, Dir, Output and Logger are required.
type Config struct {
	// Path is the program; a name without a slash is looked up in PATH. A new file there takes over
	// from the running one.
	Path string
	// Bootstrap returns the configuration of an Envoy that starts. It is written to Dir or, if that
	// fails or hangs, to a private temporary directory that is removed when that Envoy exits.
	Bootstrap func(start time.Time) ([]byte, error)
	Dir       string
	// Args are further arguments of the program. They replace the supervisor's --drain-time-s,
	// --parent-shutdown-time-s, --component-log-level and base id.
	Args []string
	// Output gets what Envoy prints, in whole lines. Those that it does not take in time are dropped and counted.
	Output io.Writer
	Logger *slog.Logger
	// LogDir is the directory of Envoy's log files; empty for none. The supervisor writes those lines there that
	// name a file: see LogsThroughAgent in package bootstrap.
	LogDir string
	// Logs, if set, gets the queues of Output and LogDir, and reports their losses.
	Logs *logqueue.Set

	// AdminSocket is the Unix socket of the admin interface in the bootstrap. Without it Envoy is
	// never ready, is not drained, and a hot restart fails only if the new process exits.
	AdminSocket string
	// SetAdminSocket, if set, is called before each Bootstrap with the socket that it must name:
	// AdminSocket or, if that cannot be created any more, one in a temporary directory.
	SetAdminSocket func(path string)
	// Rejected reports whether Envoy has rejected the latest configuration of a listener.
	Rejected func(listener string) bool
	// Configured, if set, must return true once before Envoy is ready.
	Configured func() bool
	// ShutdownDelay is how long Envoy keeps accepting connections after Run's context has ended.
	ShutdownDelay time.Duration
	// DrainTime is how long open requests may continue after that delay, after a hot restart, and
	// after a change of their listener. Default: DefaultDrainTime.
	DrainTime time.Duration
	// Metrics, if set, gets the supervisor's metrics.
	Metrics prometheus.Registerer
	// ReportDependency, if set, gets the outcome of recent calls that Envoy made to an external service; err is
	// nil after a success.
	ReportDependency func(kind, address string, err error)

	// Served, if set, returns the configuration that Envoy is to have, or nil, and whether a rollout or a watch wants
	// its requests counted. Envoy is then asked less often about clusters that show no failure.
	Served func() (snap *snapshot.Snapshot, counts bool)
	// FlushOnAdmin says that the bootstrap has stats_flush_on_admin. The supervisor then causes the flushes that are needed.
	FlushOnAdmin bool
	// MaxConnections and MaxHeapMB are the bootstrap's limits. With MaxConnections, Envoy's gauges are read only near them.
	MaxConnections, MaxHeapMB int
}

// DefaultDrainTime is the default of Config.DrainTime.
const DefaultDrainTime = time.Minute

const (
	// fileInterval is how often the program's file is checked for changes.
	fileInterval = 2 * time.Second
	// pollInterval is how often Envoy is polled during a hot restart or a drain.
	pollInterval = 200 * time.Millisecond
	// stopTime is how long an Envoy may take to exit.
	stopTime = 10 * time.Second
	// minPause and maxPause bound the time between the exit of an Envoy and the next start.
	minPause, maxPause = 500 * time.Millisecond, 30 * time.Second
	// settledAfter is how long an Envoy must run for its start to count as a success.
	settledAfter = time.Minute
)

// Supervisor runs one Envoy. Its methods may be called while Run runs.
type Supervisor struct {
	cfg           Config
	admin         admin
	disk          *disk.Disk  // that of cfg.Dir
	files         *disk.Files // its writes are in order, so a late one cannot overwrite the files of a later process
	logDisk       *disk.Disk  // that of cfg.LogDir
	logDir        *disk.Files
	output        envoyOutput
	exits         prometheus.Counter
	upgradeFailed prometheus.Gauge

	socket     atomic.Pointer[string] // the admin socket of the current process
	stopping   atomic.Bool
	configured atomic.Bool
	health     atomic.Pointer[musterv1.UpstreamHealth]
	standIn    atomic.Pointer[standIn]   // nil outside a hot restart
	overloaded atomic.Pointer[Overload]  // nil if Envoy is not
	logBuffer  atomic.Pointer[time.Time] // since when Envoy's own buffer for logs is large; nil if it is not
	flushed    atomic.Pointer[time.Time] // when Envoy was last asked for statistics

	// These belong to watchUpstreams.
	fallible    fallible
	connections connectionHistory
	keySets     selection[struct{}] // the filters that fetch key sets
	keysDue     time.Time           // when the fetches of key sets may be read again

	// The remaining fields belong to Run.
	current, parent *process    // parent is the predecessor in a hot restart, or nil
	program         *program    // used for the next start
	fallback        *program    // replaces program if that fails; nil for none
	seen            os.FileInfo // the last file found at Path; each is tried once
	pause           time.Duration
	proven          bool // Envoy can start with cfg.Args
}

// standIn is the process that accepts connections while its successor starts. Its admin interface may
// already be closed.
type standIn struct {
	process   *process
	listeners map[string]bool
}

// New returns a supervisor. It starts nothing before Run.
func New(cfg Config) *Supervisor {
	cfg.DrainTime = cmp.Or(cfg.DrainTime, DefaultDrainTime)
	if cfg.Served == nil {
		cfg.Served = func() (*snapshot.Snapshot, bool) { return nil, false }
	}
	if cfg.Logs == nil {
		cfg.Logs = new(logqueue.Set)
		cfg.Logs.LogTo(cfg.Logger)
	}
	metrics := promauto.With(cfg.Metrics)
	s := &Supervisor{
		cfg: cfg, pause: minPause, disk: disk.New(cfg.Dir), logDisk: disk.New(cfg.LogDir),
		output: newEnvoyOutput(cfg),
		exits: metrics.NewCounter(prometheus.CounterOpts{
			Name: "muster_agent_envoy_exits_total", Help: "Envoy processes that exited or were stopped, other than by a shutdown or a successful hot restart.",
		}),
		upgradeFailed: metrics.NewGauge(prometheus.GaugeOpts{
			Name: "muster_agent_envoy_upgrade_failed", Help: "1 while the previous Envoy binary is used because the installed one failed.",
		}),
	}
	s.files, s.logDir = s.disk.Files(), s.logDisk.Files()
	s.socket.Store(&cfg.AdminSocket)
	s.flushed.Store(new(time.Time))
	s.admin = newAdmin(s.adminSocket)
	return s
}

func (s *Supervisor) adminSocket() string { return *s.socket.Load() }

// Run is short for New(cfg).Run(ctx).
func Run(ctx context.Context, cfg Config) error { return New(cfg).Run(ctx) }

// Run runs Envoy until ctx ends, then drains and stops it. It returns an error only if the first
// process cannot be started, or one that wraps ErrArguments while no Envoy runs. It can be called once.
func (s *Supervisor) Run(ctx context.Context) (err error) {
	if s.cfg.Args, err = ownArguments(s.cfg.Args); err != nil {
		return err
	}
	if s.cfg.Path, err = exec.LookPath(s.cfg.Path); err == nil {
		s.program, err = openProgram(s.cfg.Path)
	}
	if err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	s.seen = s.program.info
	defer s.use(nil, nil)
	defer context.AfterFunc(ctx, func() { s.stopping.Store(true) })()
	accepting, cancel := outlast(ctx, s.cfg.ShutdownDelay)
	defer cancel()
	// A hot restart uses this context too: Envoy can only be drained once it is complete.
	serving, cancel := outlast(accepting, s.cfg.DrainTime)
	defer cancel()

	if err := s.start(nil); err != nil {
		return err
	}
	defer s.output.flush()
	defer s.stopAll()
	defer s.watchUpstreams(ctx)()
	defer s.flushWhileWanted(ctx)()
	ticker := time.NewTicker(fileInterval)
	defer ticker.Stop()
	overload := time.NewTicker(overloadInterval)
	defer overload.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-s.current.done:
		case <-ticker.C:
			s.upgrade(serving)
		case <-overload.C:
			s.checkOverload(ctx)
			s.checkLogFiles(serving)
		}
		if !s.current.running() && !s.rollBack(serving) {
			s.stopAll()
			if err := s.blameArguments(ctx); err != nil {
				return err
			}
			s.restart(ctx)
		}
	}
	s.drain(accepting, serving)
	return nil
}

// restart starts a new Envoy after a pause that grows with each early exit.
func (s *Supervisor) restart(ctx context.Context) {
	if time.Since(s.current.began) > settledAfter {
		s.pause = minPause
	}
	for sleep.For(ctx, s.pause) {
		s.pause = min(2*s.pause, maxPause)
		if s.replaced() {
			s.adopt()
		}
		err := s.start(nil)
		if err == nil {
			return
		}
		s.cfg.Logger.Error("Envoy cannot be started", "error", err, "pause", s.pause)
		s.reject(err)
	}
}

// stopAll stops the parent of a hot restart last. Its successor would wait for its statistics until it is killed, and
// lose its last log lines.
func (s *Supervisor) stopAll() {
	s.current.stop()
	s.parent.stop()
	s.current.removeSharedMemory()
}

var errStopping = errors.New("the agent is shutting down")

// Ready returns nil if Envoy's listeners serve, and otherwise why they do not. A rejected update of
// an active listener does not count, because its previous version serves.
func (s *Supervisor) Ready() error {
	if s.stopping.Load() {
		return errStopping
	}
	ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
	defer cancel()
	active, err := s.listeners(ctx)
	switch {
	case errors.Is(err, errDraining):
		return err
	case err != nil:
		return errors.New("no response from Envoy") // err names files, and readiness may be public
	case len(active) == 0:
		return errors.New("no listener is serving; see muster dp status")
	}
	for _, name := range []string{"http", "https", wire.InternalTLS} {
		if !active[name] && s.cfg.Rejected != nil && s.cfg.Rejected(name) {
			return fmt.Errorf("listener %q was rejected; see muster dp status", name)
		}
	}
	if s.cfg.Configured != nil && !s.configured.Load() {
		if !s.cfg.Configured() {
			return errors.New("nothing has been written to the group yet; see muster group get")
		}
		s.configured.Store(true)
	}
	return nil
}

// Alive returns an error if Envoy runs but does not respond before ctx ends. An Envoy that waits for its
// configuration is alive, and so is one that has exited, because Run restarts it.
func (s *Supervisor) Alive(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	if _, _, err := s.admin.call(ctx, http.MethodGet, "/ready"); err != nil && !notListening(err) {
		return errors.New("no response from Envoy")
	}
	return nil
}

// listeners returns the listeners of the process that accepts connections.
func (s *Supervisor) listeners(ctx context.Context) (map[string]bool, error) {
	if p := s.standIn.Load(); p != nil && p.process.running() {
		return p.listeners, nil
	}
	active, err := s.admin.listeners(ctx)
	if p := s.standIn.Load(); p != nil && p.process.running() { // a hot restart began during the call
		return p.listeners, nil
	}
	return active, err
}

// outlast returns a context that ends d after ctx.
func outlast(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		select {
		case <-ctx.Done():
			sleep.For(later, d)
		case <-later.Done():
		}
	}()
	return later, func() { cancel(); <-done }
}
