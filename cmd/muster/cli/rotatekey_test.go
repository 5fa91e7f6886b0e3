package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestCluster_RotateAtRestKey(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	var out string
	c.eventually("all servers are ready", func() bool { return strings.Count(c.muster("cluster", "peers"), "READY") == 3 })
	if out = c.muster("cluster", "rotate-at-rest-key"); strings.Count(out, "uses the key age1") != 3 {
		t.Fatalf("rotation:\n%s", out)
	}
	_, key, _ := strings.Cut(c.muster("cluster", "status"), "age1")
	if key, _, _ = strings.Cut(key, "\n"); key == "" || !strings.Contains(out, key) {
		t.Errorf("the status has the key %q after\n%s", key, out)
	}
	c.fails(cmdline.ExitNotFound, "cluster", "rotate-at-rest-key", "z")
	c.members["c"].stop()
	if said := c.fails(cmdline.ExitConflict, "cluster", "rotate-at-rest-key"); !strings.Contains(said, "not rotated on: c") {
		t.Errorf("with a stopped server:\n%s", said)
	}
}
