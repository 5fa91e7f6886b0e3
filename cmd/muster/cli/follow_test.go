package cli

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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
	s := &syncing{app: &app{env: testEnv(dir, vars, output, output), requestTimeout: time.Minute}}
	src, err := s.readForGroup(t.Context(), []string{"a.yaml"})
	if err != nil {
		t.Fatal(err)
	}
	revision, err := s.sync(t.Context(), src, attempt{mayDelete: true, repair: true})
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
		app:   &app{env: testEnv(dir, vars, output, output), requestTimeout: time.Minute},
		scope: scope{selector: []string{"team=a"}, labels: map[string]string{"team": "a"}},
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
		src, err := s.readForGroup(t.Context(), []string{"team.yaml"})
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.sync(t.Context(), src, attempt{mayDelete: true, repair: true})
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

// fakeGroup records when a watcher syncs.
type fakeGroup struct {
	*app
	start time.Time

	mu       sync.Mutex
	revision uint64
	failure  error
	deletes  bool
	syncs    []string
}

func (g *fakeGroup) readForGroup(_ context.Context, args []string) (*source, error) {
	return g.readSource(args)
}

func (g *fakeGroup) currentRevision(context.Context) (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.revision, nil
}

func (g *fakeGroup) sync(_ context.Context, _ *source, how attempt) (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.deletes && !how.mayDelete {
		return 0, errNotYet
	}
	entry := time.Since(g.start).String()
	if how.repair {
		entry += " repair"
	}
	g.syncs = append(g.syncs, entry)
	return g.revision, g.failure
}

func TestWatcher_Timing(t *testing.T) {
	const first = "consumers:\n- username: a\n- username: b\n"
	// An event happens a quarter of a second after its second, between two looks.
	type event struct {
		second int
		text   string
		change func(*fakeGroup)
	}
	commit := func(g *fakeGroup) { g.revision++ }
	unavailable := func(g *fakeGroup) { g.failure = status.Error(codes.Unavailable, "no leader") }
	for _, c := range []struct {
		name, text string
		events     []event
		syncs      []string // within 6 minutes
		errors     int
		ends       bool
	}{
		{name: "nothing changes", syncs: []string{"1s", "5m1s repair"}},
		{
			name:   "writes in quick succession",
			events: []event{{second: 100, text: first + "# 1\n"}, {second: 101, text: first + "# 22\n"}},
			syncs:  []string{"1s", "1m42.5s"},
		},
		{
			name:   "a deletion waits longer",
			events: []event{{second: 100, text: "consumers: []\n", change: func(g *fakeGroup) { g.deletes = true }}},
			syncs:  []string{"1s", "1m45.5s"},
		},
		{
			name:   "so do lost lines",
			events: []event{{second: 100, text: "consumers:\n- username: a\n"}},
			syncs:  []string{"1s", "1m45.5s"},
		},
		{name: "drift", events: []event{{second: 101, change: commit}}, syncs: []string{"1s", "1m45s repair"}},
		{
			name:   "backoff, and one message",
			events: []event{{change: unavailable}, {second: 200, change: func(g *fakeGroup) { g.failure = nil }}},
			syncs:  []string{"1s", "2s", "4s", "8s", "16s", "32s", "1m4s", "2m4s", "3m4s", "4m4s"},
			errors: 1,
		},
		{
			name: "a missing object arrives",
			events: []event{
				{change: func(g *fakeGroup) { g.failure = usagef("no such upstream") }},
				{second: 71, change: func(g *fakeGroup) { g.revision, g.failure = 1, nil }},
			},
			syncs:  []string{"1s", "2s", "4s", "8s", "16s", "32s", "1m4s", "1m15s"},
			errors: 1,
		},
		{
			name: "a lost end marker blocks syncs and repairs", text: first + "#END\n",
			events: []event{{second: 10, text: first}, {second: 20, change: commit}, {second: 100, text: first + "#END"}},
			syncs:  []string{"1s", "1m41.5s"},
			errors: 1,
		},
		{
			name: "a revision that left the history is not final",
			events: []event{
				{change: func(g *fakeGroup) { g.failure = (&client{}).noRevision(status.Error(codes.OutOfRange, "trimmed")) }},
				{second: 1, change: func(g *fakeGroup) { g.failure = nil }},
			},
			syncs:  []string{"1s", "2s", "5m2s repair"},
			errors: 1,
		},
		{
			name:   "a denied key is final",
			events: []event{{change: func(g *fakeGroup) { g.failure = status.Error(codes.PermissionDenied, "no") }}},
			syncs:  []string{"1s"},
			ends:   true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir, output := t.TempDir(), newLines()
				writeFile(t, dir, "a.yaml", cmp.Or(c.text, first))
				a := &app{env: testEnv(dir, nil, output, output)}
				group := &fakeGroup{app: a, start: time.Now()}
				w := &watcher{app: a, args: []string{"."}, group: group, repairs: true, texts: versions{}}
				ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
				defer cancel()
				ended := make(chan error, 1)
				go func() { ended <- w.run(ctx) }()
				for _, e := range c.events {
					time.Sleep(time.Until(group.start.Add(time.Duration(e.second)*time.Second + lookEvery/2)))
					if e.text != "" {
						writeFile(t, dir, "a.yaml", e.text)
					}
					if e.change != nil {
						group.mu.Lock()
						e.change(group)
						group.mu.Unlock()
					}
				}
				if err := <-ended; (err != nil) != c.ends {
					t.Errorf("it ended with %v", err)
				}
				if !slices.Equal(group.syncs, c.syncs) || strings.Count(output.String(), "Error:") != c.errors {
					t.Errorf("syncs at %q, want %q, and %d errors in:\n%s", group.syncs, c.syncs, c.errors, output)
				}
			})
		})
	}
}

func TestVersions_Check(t *testing.T) {
	utf16 := func(s string) string { return "\xff\xfe" + strings.Join(strings.Split(s, ""), "\x00") + "\x00" }
	for _, c := range []struct{ name, before, after, want string }{
		{"new", "", "a: 1\n", "complete"},
		{"edited", "a: 1\n", "b: 2", "complete"},
		{"no final newline", "a: 1\n", "a: 1", "complete"},
		{"no final CRLF", "a: 1\r\n#END\r\n", "a: 1\r\n#END", "complete"},
		{"no trailing blank lines", "a: 1\n\n  \n", "a: 1\n", "complete"},
		{"gains the marker", "a: 1\n", "a: 1\n#END\n", "complete"},
		{"last line removed", "a: 1\nb: 2\n", "a: 1\n", "shortened"},
		{"last line removed, never a final newline", "a: 1\nb: 2", "a: 1", "shortened"},
		{"cut before a newline", "a: 1\nb: 2\n", "a: 1", "truncated"},
		{"cut in a line", "a: 1\nb: 22\n", "a: 1\nb: 2", "truncated"},
		{"cut in the indentation", "a:\n  b: 2\n", "a:\n ", "truncated"},
		{"empty", "a: 1\n", "", "truncated"},
		{"only a byte-order mark", "", "\xef\xbb\xbf", "truncated"},
		{"marker lost", "a: 1\nb: 2\n#END\n", "a: 1\n", "truncated"},
		{"marker lost in a new version", "a: 1\n#END\n", "c: 3\nd: 4\ne: 5\n", "truncated"},
		{"marker lost in UTF-16", utf16("a: 1\r\n#END\r\n"), utf16("b: 1\r\n"), "truncated"},
	} {
		shortened, err := versions{"f": []byte(c.before)}.check(map[string][]byte{"f": []byte(c.after)})
		got := "complete"
		if err != nil {
			got = "truncated"
		} else if shortened {
			got = "shortened"
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}
