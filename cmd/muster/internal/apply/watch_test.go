package apply

import (
	"cmp"
	"context"
	"errors"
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

// fakeGroup records when a watcher syncs.
type fakeGroup struct {
	files Files
	start time.Time

	mu       sync.Mutex
	revision uint64
	failure  error
	deletes  bool
	syncs    []string
	reported []error
}

func (g *fakeGroup) CurrentRevision(context.Context) (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.revision, nil
}

func (g *fakeGroup) Sync(_ context.Context, _ *Source, how Attempt) (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.deletes && !how.MayDelete {
		return 0, ErrNotYet
	}
	entry := time.Since(g.start).String()
	if how.Repair {
		entry += " repair"
	}
	g.syncs = append(g.syncs, entry)
	return g.revision, g.failure
}

func (g *fakeGroup) Read(context.Context) (*Source, error) {
	return Reader{Files: g.files}.Read([]string{"."})
}

func (*fakeGroup) Final(err error) bool { return status.Code(err) == codes.PermissionDenied }

func (g *fakeGroup) Failed(_ context.Context, err error) { g.reported = append(g.reported, err) }

func writeText(t *testing.T, dir, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "a.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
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
				{change: func(g *fakeGroup) { g.failure = errors.New("no such upstream") }},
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
				{change: func(g *fakeGroup) { g.failure = status.Error(codes.OutOfRange, "trimmed") }},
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
				dir := t.TempDir()
				writeText(t, dir, cmp.Or(c.text, first))
				files := Files{Path: func(name string) string { return filepath.Join(dir, name) }}
				group := &fakeGroup{files: files, start: time.Now()}
				ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
				defer cancel()
				ended := make(chan error, 1)
				go func() { ended <- Watch(ctx, files, []string{"."}, group, true) }()
				for _, e := range c.events {
					time.Sleep(time.Until(group.start.Add(time.Duration(e.second)*time.Second + lookEvery/2)))
					if e.text != "" {
						writeText(t, dir, e.text)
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
				if !slices.Equal(group.syncs, c.syncs) || len(group.reported) != c.errors {
					t.Errorf("syncs at %q, want %q, and %d errors in %q", group.syncs, c.syncs, c.errors, group.reported)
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

func TestWatcher_FollowsTheFileOfACustomPlugin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writeText(t, dir, "custom_plugins: [{name: own, file: own.lua}]\n")
		g := &fakeGroup{files: Files{Path: func(name string) string { return filepath.Join(dir, name) }}, start: time.Now()}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i, source := range []string{"return {}", "return {a = 1}"} { // the file is missing at first
			time.AfterFunc(time.Duration(i+1)*20*time.Second+time.Second/4, func() {
				if err := os.WriteFile(filepath.Join(dir, "own.lua"), []byte(source), 0o600); err != nil {
					t.Error(err)
				}
			})
		}
		if err := Watch(ctx, g.files, []string{"."}, g, true); err != nil {
			t.Fatal(err)
		}
		if want := []string{"21.5s", "41.5s"}; !slices.Equal(g.syncs, want) || len(g.reported) != 1 {
			t.Errorf("synced at %v, want %v; reported %v", g.syncs, want, g.reported)
		}
	})
}
