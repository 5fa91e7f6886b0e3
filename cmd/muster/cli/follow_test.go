package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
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

	if code, _, said := run(t, dir, vars, "delete", "consumer/c", "--yes"); code != 0 {
		t.Fatal(said)
	}
	out.await(t, `consumer/c created\n2 resources unchanged\ngroup default → r5\n`)
	said.await(t, `Group default differed from the files at r4`)
	if code := stop(); code != 0 {
		t.Errorf("exit code %d\n%s", code, said)
	}
}

// A repair without a difference sends no transaction and prints nothing.
func TestSync_RepairWithoutDifferenceIsSilent(t *testing.T) {
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir := t.TempDir()
	vars := map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	writeFile(t, dir, "a.yaml", "consumers: [{username: a, plugins: {key-auth: {key: secret}}}]\n")
	run(t, dir, vars, "group", "create", "default")
	run(t, dir, vars, "sync", "a.yaml")
	srv.sent = -1

	output := newLines()
	s := &syncing{write: &writeFlags{}, App: testEnv(dir, vars, output, output).newApp()}
	s.input.names = []string{"a.yaml"}
	src, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	revision, err := s.Sync(t.Context(), src, apply.Attempt{MayDelete: true, Repair: true})
	if revision != 1 || err != nil || srv.sent != -1 || output.String() != "" {
		t.Errorf("revision %d, error %v, %d changes sent, output %q", revision, err, srv.sent, output)
	}
}

// A watch reverts a plain apply, which removes its labels, but leaves an object to its new owner.
func TestSync_RepairAndOwners(t *testing.T) {
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir := t.TempDir()
	vars := map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	writeFile(t, dir, "team.yaml", "consumers: [{username: a, description: watched}]\n")
	writeFile(t, dir, "other.yaml", "consumers: [{username: a, description: manual}]\n")

	output := newLines()
	s := &syncing{
		write: &writeFlags{},
		App:   testEnv(dir, vars, output, output).newApp(),
		input: fileFlags{names: []string{"team.yaml"}},
		scope: scopeFlags{Scope: apply.Scope{Labels: map[string]string{"team": "a"}}},
	}
	for _, c := range []struct {
		command, want string
		refused       bool
	}{
		{command: "group create default", want: "watched"},
		{command: "apply other.yaml", want: "watched"},
		{command: "apply other.yaml --selector team=b --take-over", want: "manual", refused: true},
	} {
		if code, _, said := run(t, dir, vars, strings.Fields(c.command)...); code != 0 {
			t.Fatal(said)
		}
		src, err := s.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.Sync(t.Context(), src, apply.Attempt{MayDelete: true, Repair: true})
		if _, dump, _ := run(t, dir, vars, "dump"); (err != nil) != c.refused || !strings.Contains(dump, c.want) {
			t.Errorf("after %s: error %v, and the group is\n%s", c.command, err, dump)
		}
	}
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestSync_FinalErrors(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		final bool
	}{
		"no leader":                        {status.Error(codes.Unavailable, "no leader"), false},
		"a missing object":                 {cmdline.Usagef("no such upstream"), false},
		"a revision that left the history": {(&client{Conn: &cmdline.Conn{}}).noRevision(status.Error(codes.OutOfRange, "trimmed")), false},
		"a missing group":                  {status.Error(codes.NotFound, "no group"), true},
		"a denied key":                     {status.Error(codes.PermissionDenied, "no"), true},
		"declined deletions":               {declinedError{cmdline.Usagef("not confirmed")}, true},
	} {
		if got := new(syncing).Final(c.err); got != c.final {
			t.Errorf("%s: final is %t", name, got)
		}
	}
}
