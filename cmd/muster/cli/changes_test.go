package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestApply_LargeFileIsOneRevision(t *testing.T) {
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir, vars := t.TempDir(), map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	text := []byte("services:\n")
	for i := range 130 {
		text = fmt.Appendf(text, "- {id: s%d, name: s, description: %s, upstream: {nodes: []}}\n", i, strings.Repeat("d", 60000))
	}
	if err := os.WriteFile(filepath.Join(dir, "all.yaml"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, dir, vars, "group", "create", "default")
	code, out, said := run(t, dir, vars, "apply", "all.yaml")
	if code != 0 || !strings.Contains(out, "service/s129 created\ngroup default → r1") {
		t.Errorf("%d: %s%s", code, out, said)
	}
	if srv.sent != 0 {
		t.Errorf("%d changes came in one request", srv.sent)
	}
}

// A file is compared by digests, and only what differs is sent.
func TestApply_SendsOnlyChanges(t *testing.T) {
	const services = "services:\n- {id: a, name: a, upstream: {nodes: []}, routes: [{id: r, name: r, uris: [/a]}]}\n- {id: b, name: b, upstream: {nodes: []}}\n"
	const alice = "consumers:\n- {username: alice, credentials: [{id: k, name: k, type: key-auth, config: {key: K}}]}\n"
	for _, c := range []struct {
		name, command, file string
		sends               int
		says                string
		code                int
	}{
		{"nothing new", "apply", services + alice, 0, "5 resources unchanged\ngroup default → r1", 0},
		{"masked secrets", "sync --yes", services + strings.Replace(alice, "key: K", "key: '***'", 1), 0, "5 resources unchanged\ngroup default → r1", 0},
		{"one changed", "apply", strings.Replace(services, "name: b", "name: b, description: new", 1) + alice, 1, "service/b updated\n4 resources unchanged\ngroup default → r2", 0},
		{"one gone", "sync --yes", services, 2, "credential/alice/k deleted\nconsumer/alice deleted\n3 resources unchanged\ngroup default → r2", 0},
		{"compared only", "diff --delete", services + alice, 0, "5 unchanged in group default at r1", 0},
		{"what it belongs to gone", "sync --yes", "routes: [{id: r, name: r, uris: [/a], service_id: a}]\n", 5, "is deleted by the same transaction", 2},
		{"for another revision", "apply --expected-revision 2", services, 0, "group default is no longer at r2", 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			srv, err := startFakeServer()
			if err != nil {
				t.Fatal(err)
			}
			defer srv.stop()
			dir := t.TempDir()
			vars := map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
			must := func(args ...string) {
				t.Helper()
				if code, _, said := run(t, dir, vars, args...); code != 0 {
					t.Fatalf("%v: %s", args, said)
				}
			}
			write := func(name, text string) {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			write("first.yaml", services+alice)
			write("next.yaml", c.file)
			must("group", "create", "default")
			must("apply", "-f", "first.yaml")
			srv.sent = 0
			code, out, said := run(t, dir, vars, append(strings.Fields(c.command), "-f", "next.yaml")...)
			if code != c.code || !strings.Contains(out+said, c.says) {
				t.Errorf("%d:\n%s%s", code, out, said)
			}
			if srv.sent != c.sends {
				t.Errorf("%d changes were sent, not %d", srv.sent, c.sends)
			}
		})
	}
}
