package daemon

import (
	"errors"
	"log/slog"
	"math"
	"runtime/debug"
	"strconv"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/openfiles"
)

// gatewayLimits are the values of a gateway's --max-heap and --max-connections.
type gatewayLimits struct{ heapMB, connections limitFlag }

func (l *gatewayLimits) add(fl *pflag.FlagSet) {
	fl.Var(&l.heapMB, "max-heap", "megabytes of memory at which requests are refused; 0 is no limit; auto is 75% of the cgroup's limit or of the machine's memory")
	fl.Var(&l.connections, "max-connections", "maximum number of concurrent client connections; auto is what the limit on open files allows, at most 50000")
}

func (l *gatewayLimits) check() error {
	if l.connections.given && l.connections.n == 0 {
		return cmdline.Usagef("--max-connections must be greater than 0")
	}
	return nil
}

// on returns the limits for a machine. It logs them, and warns of those that the machine cannot reach.
func (l *gatewayLimits) on(m machine, log *slog.Logger) (heapMB, connections int) {
	// The last quarter is for what Go does not count: the program's pages and the sockets' buffers.
	heapMB = l.heapMB.or(m.memoryMB * 3 / 4)
	// A client needs a connection to an upstream too. The reserve is for files, xDS, plugins and the ops port.
	fitting := max(1, (m.files-min(m.files/4, 1024))/2)
	connections = l.connections.or(min(fitting, bootstrap.DefaultMaxConnections))
	log.Info("limits", "max_heap_mb", heapMB, "max_connections", connections)
	if m.memoryMB > 0 && heapMB >= m.memoryMB {
		log.Warn("memory runs out before --max-heap is reached; lower it", "max_heap_mb", heapMB, "memory_mb", m.memoryMB)
	}
	if connections > fitting {
		log.Warn("file descriptors can run out before --max-connections is reached; lower it or raise the limit on open files",
			"max_connections", connections, "open_files", m.files, "fitting_connections", fitting)
	}
	return heapMB, connections
}

// limitMemory makes the garbage collector work harder near a gateway's --max-heap, until restore is called.
// GOMEMLIMIT takes precedence.
func limitMemory(env cmdline.Env, cfg gateway.Config) (restore func()) {
	if cfg.MaxHeapMB == 0 || env.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	before := debug.SetMemoryLimit(cfg.MemoryLimit())
	return func() { debug.SetMemoryLimit(before) }
}

// machine is what a process may use.
type machine struct {
	memoryMB int // 0 if unknown
	files    int
}

func thisMachine() machine {
	memory, _ := memlimit.FromSystem() // 0 if unknown
	if limit, err := memlimit.FromCgroup(); err == nil && (memory == 0 || limit < memory) {
		memory = limit
	}
	return machine{memoryMB: int(min(memory>>20, math.MaxInt32)), files: openfiles.Limit()}
}

// limitFlag is a number that is not negative, or `auto`.
type limitFlag struct {
	n     int
	given bool
}

func (f *limitFlag) or(auto int) int {
	if f.given {
		return f.n
	}
	return auto
}

func (f *limitFlag) Set(s string) error {
	n, err := strconv.ParseUint(s, 10, 31)
	if err != nil && s != "auto" {
		return errors.New("want auto, or an integer from 0 to 2147483647")
	}
	*f = limitFlag{n: int(n), given: err == nil}
	return nil
}

func (f *limitFlag) String() string {
	if f.given {
		return strconv.Itoa(f.n)
	}
	return "auto"
}

func (*limitFlag) Type() string { return "int|auto" }
