package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane/gateway"
)

const (
	maxHeapHelp        = "megabytes of memory at which requests are refused; 0 is no limit"
	maxConnectionsHelp = "maximum number of concurrent client connections"
)

// agentMemoryMB is what an agent needs beside its Envoy, with a group of some thousand routes.
const agentMemoryMB = 64

// agentMemory returns how many bytes an agent's plugins may plan with: Go's memory limit if there is one, or else the quarter
// of the machine that Envoy's heap leaves. It is 0 if unknown.
func agentMemory(m machine, goLimit int64) int64 {
	if goLimit < math.MaxInt64 {
		return goLimit
	}
	return int64(m.memoryMB) << 20 / 4
}

// planeLimits are the values of --max-heap and --max-connections of a gateway, or of an agent's Envoy.
type planeLimits struct {
	// envoy is set for an agent, before add.
	envoy               bool
	heapMB, connections limitFlag
}

func (l *planeLimits) add(fl *pflag.FlagSet) {
	auto := "75% of the cgroup's limit or of the machine's memory"
	if l.envoy {
		auto = fmt.Sprintf("75%% of the cgroup's limit less %d MB for the agent, or without such a limit %d", agentMemoryMB, bootstrap.DefaultMaxHeapMB)
	}
	l.heapMB.anyInt, l.connections.anyInt = l.envoy, l.envoy
	fl.Var(&l.heapMB, "max-heap", maxHeapHelp+"; auto is "+auto)
	fl.Var(&l.connections, "max-connections", maxConnectionsHelp+"; auto is what the limit on open files allows, at most 50000")
}

func (l *planeLimits) check() error {
	if l.connections.given && l.connections.n == 0 {
		return cmdline.Usagef("--max-connections must be greater than 0")
	}
	return nil
}

// on returns the limits for a machine. It logs them, and warns of those that the machine cannot reach.
// An Envoy has the same limit on open files as its agent, because both raise the soft limit to the hard one.
func (l *planeLimits) on(m machine, log *slog.Logger) (heapMB, connections int) {
	if l.envoy {
		m.memoryMB -= min(agentMemoryMB, m.memoryMB/4)
	}
	// The last quarter is for what is not in the heap: the program's pages and the sockets' buffers.
	heapMB = l.heapMB.or(m.memoryMB * 3 / 4)
	if l.envoy && !m.capped {
		heapMB = l.heapMB.or(bootstrap.DefaultMaxHeapMB)
	}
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

// limitFlag is a number that is not negative, or `auto`.
type limitFlag struct {
	n     int
	given bool
	// anyInt accepts every size and base that an int flag does, as released agents do.
	anyInt bool
}

func (f *limitFlag) or(auto int) int {
	if f.given {
		return f.n
	}
	return auto
}

func (f *limitFlag) Set(s string) error {
	base, bits := 10, 32
	if f.anyInt {
		base, bits = 0, strconv.IntSize
	}
	n, err := strconv.ParseInt(s, base, bits)
	if (err != nil && s != "auto") || n < 0 {
		return errors.New("want auto, or an integer from 0 to 2147483647")
	}
	f.n, f.given = int(n), err == nil
	return nil
}

func (f *limitFlag) String() string {
	if f.given {
		return strconv.Itoa(f.n)
	}
	return "auto"
}

func (*limitFlag) Type() string { return "int|auto" }
