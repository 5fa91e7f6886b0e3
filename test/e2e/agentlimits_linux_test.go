//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/control"
)

// The test is not parallel, because a test process has only one memoryCgroup at a time.
func TestAgentEnvoy_TakesItsLimitsFromTheMachine(t *testing.T) {
	cgroup, s, dir := memoryCgroup(t, 512<<20), newSupervised(t), t.TempDir()
	// The soft limit is lower than the connections need: Envoy must raise it by itself.
	const capped = `echo $$ >"$0/cgroup.procs" && ulimit -Sn 256 && ulimit -Hn 1024 && exec "$@"`
	s.install(fmt.Sprintf(`echo $$ >'%s/pid'; exec "$envoy" "$@"`, dir))
	var err error
	if s.Process, err = control.Start("sh", "-c", capped, cgroup, muster, "agent", "--group", "default", "--servers", s.site.XDSAddr(), "--data-dir", dir,
		"--envoy", s.program, "--http-addr", s.http, "--admin-port", "0", "--", "--concurrency", "1"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.Kill()
		// A cgroup can be removed only after Envoy has followed its agent.
		testwait.Until(t, "an empty cgroup", func() bool {
			processes, err := os.ReadFile(filepath.Join(cgroup, "cgroup.procs"))
			return err == nil && len(processes) == 0
		})
	})
	s.await(s.http, "/", "200 served")

	read := func(path ...string) string {
		text, err := os.ReadFile(filepath.Join(path...))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	bootstrap := read(dir, "envoy.yaml")
	s.expect(bootstrap, fmt.Sprintf(`max_heap_size_bytes: "%d"`, 336<<20))
	s.expect(bootstrap, `max_active_downstream_connections: "384"`)
	if limits := read("/proc", strings.TrimSpace(read(dir, "pid")), "limits"); !regexp.MustCompile(`open files +1024 `).MatchString(limits) {
		t.Errorf("Envoy has not raised its limit on open files:\n%s", limits)
	}
}
