package daemon

import (
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/musterhq/muster/internal/openfiles"
)

// machine is what a process and its children may use.
type machine struct {
	memoryMB int  // 0 if unknown
	capped   bool // a cgroup has a memory limit
	files    int
}

func thisMachine() machine {
	physical, _ := memlimit.FromSystem() // 0 if unknown
	hard, _ := memlimit.FromCgroup()     // 0 if unknown or unlimited
	cgroup := lowestLimit(hard, memoryHigh(os.DirFS("/")))
	return machine{memoryMB: int(min(lowestLimit(physical, cgroup)>>20, math.MaxInt32)), capped: cgroup > 0, files: openfiles.Limit()}
}

// memoryHigh returns the lowest memory.high of the process's cgroup and its ancestors, in bytes; 0 if there is none.
// Above it the kernel throttles the process. Only cgroup v2 has the file, and memlimit does not read it.
func memoryHigh(root fs.FS) (limit uint64) {
	memberships, _ := fs.ReadFile(root, "proc/self/cgroup") // missing on other systems
	for line := range strings.Lines(string(memberships)) {
		dir, unified := strings.CutPrefix(strings.TrimSuffix(line, "\n"), "0::/")
		if !unified || (dir != "" && !fs.ValidPath(dir)) { // a path with .. is outside the cgroup namespace
			continue
		}
		// A container may have its own cgroup mounted as the root. The longer paths then do not exist.
		for ; ; dir = path.Dir(dir) {
			text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", dir, "memory.high"))
			if high, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil { // else missing, or "max"
				limit = lowestLimit(limit, high)
			}
			if dir == "." {
				break
			}
		}
	}
	return limit
}

// lowestLimit returns the lower of two limits, of which 0 is none.
func lowestLimit(a, b uint64) uint64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}
