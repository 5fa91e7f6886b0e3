package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A folder is followed as Kubernetes mounts a ConfigMap: its files are links through
// `..data`, which is replaced as a whole.
func TestSync_FollowsAFolder(t *testing.T) {
	t.Parallel()
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir := t.TempDir()
	vars := map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	if code, _, said := run(t, dir, vars, "group", "create", "default"); code != 0 {
		t.Fatal(said)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	folder := filepath.Join(dir, "config")
	mount := func(version string, texts map[string]string) {
		t.Helper()
		must(os.MkdirAll(filepath.Join(folder, version), 0o700))
		for name, text := range texts {
			must(os.WriteFile(filepath.Join(folder, version, name), []byte(text), 0o600))
		}
		must(os.Symlink(version, filepath.Join(folder, "..new")))
		must(os.Rename(filepath.Join(folder, "..new"), filepath.Join(folder, "..data")))
		for name := range texts {
			if err := os.Symlink(filepath.Join("..data", name), filepath.Join(folder, name)); !os.IsExist(err) {
				must(err)
			}
		}
	}
	const a, b = "consumers:\n- {username: a}\n- {username: b, description: first}\n", "consumers:\n- {username: c}\n"

	out, said, stop := background(t, dir, vars, "sync", "-f", "config", "--watch")
	said.await(t, `Error: .*config.*; nothing was changed`)
	mount("..1", map[string]string{"a.yaml": a, "b.yaml": b})
	out.await(t, `consumer/a created\nconsumer/b created\nconsumer/c created\ngroup default → r1\n`)

	second := strings.Replace(a, "first", "second", 1)
	mount("..2", map[string]string{"a.yaml": second, "b.yaml": b + "- {username: d}\n"})
	out.await(t, `consumer/b updated\nconsumer/d created\n2 resources unchanged\ngroup default → r2\n`)

	for _, c := range []struct{ text, says string }{
		{"", `a.yaml is empty or truncated; nothing was changed`},
		{second[:31], `(?s)truncated.*truncated`},
		{"consumers: [{", `Error: 1 problem; nothing was changed`},
	} {
		must(os.WriteFile(filepath.Join(folder, "..2", "a.yaml"), []byte(c.text), 0o600))
		said.await(t, c.says)
	}
	must(os.Rename(folder, folder+"-away"))
	said.await(t, `Error: .*no such file.*(?s:.*)Error: .*no such file`)

	must(os.WriteFile(filepath.Join(folder+"-away", "..2", "a.yaml"), []byte("consumers:\n- {username: a}\n"), 0o600))
	must(os.Rename(folder+"-away", folder))
	out.await(t, `consumer/b deleted\n3 resources unchanged\ngroup default → r3\n`)
	if code := stop(); code != 0 {
		t.Errorf("exit code %d\n%s", code, said)
	}
}
