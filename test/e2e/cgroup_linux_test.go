//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

// memoryCgroup creates a cgroup with a limit on memory below the test's own, and returns its directory. It skips the
// test where that is not allowed.
func memoryCgroup(t *testing.T, bytes int) string {
	t.Helper()
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		t.Skip("needs cgroups: ", err)
	}
	root, limit, swap := "/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.swappiness"
	path := regexp.MustCompile(`(?m)^\d+:memory:(.*)`).FindSubmatch(own)
	if path == nil {
		root, limit, swap = "/sys/fs/cgroup", "memory.max", "memory.swap.max"
		if path = regexp.MustCompile(`(?m)^0::(.*)`).FindSubmatch(own); path == nil {
			t.Skip("needs a memory cgroup")
		}
	}
	dir := filepath.Join(root, string(path[1]), "muster-e2e-"+strconv.Itoa(os.Getpid()))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Skip("needs to create a cgroup: ", err)
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	if err := os.WriteFile(filepath.Join(dir, limit), []byte(strconv.Itoa(bytes)), 0o600); err != nil {
		t.Skip("needs a cgroup that delegates the memory controller: ", err)
	}
	_ = os.WriteFile(filepath.Join(dir, swap), []byte("0"), 0o600) // the kernel may have no swap
	return dir
}
