package cli

import (
	"strings"
	"testing"
)

func TestAudit_FollowsNewRecords(t *testing.T) {
	t.Parallel()
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(srv.stop)
	dir, vars := t.TempDir(), map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "ann-key"}
	lines, _, stopLines := background(t, dir, vars, "audit", "--follow", "-o", "json")
	table, _, stopTable := background(t, dir, vars, "audit", "-f", "--action", "create-group,delete-group")
	table.await(t, "^WHEN ")
	for _, args := range []string{"group create shop", "group delete shop --yes", "group create pay"} {
		if code, _, stderr := run(t, dir, vars, strings.Fields(args)...); code != 0 {
			t.Fatalf("%s: %s", args, stderr)
		}
	}
	lines.await(t, `"action":"delete-group","group":"shop","result":"ok","server":"fake"}\n`)
	lines.await(t, `"group":"pay"`)
	table.await(t, `create-group +shop(.|\n)*delete-group +shop(.|\n)*create-group +pay`)
	if n := strings.Count(table.String(), "\n"); n != 4 {
		t.Errorf("%d lines:\n%s", n, table)
	}
	if a, b := stopLines(), stopTable(); a != 0 || b != 0 {
		t.Errorf("exit codes %d and %d", a, b)
	}
}
