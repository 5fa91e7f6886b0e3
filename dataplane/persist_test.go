package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// obstruct makes writes to a file fail, also for root, until repair is called.
func obstruct(t *testing.T, path string) (repair func()) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Join(path, "in the way"), 0o700))
	return func() { must(t, os.RemoveAll(path)) }
}

// wantOnDisk checks that a WriteAhead client could serve a revision from a directory.
func wantOnDisk(t *testing.T, dir, group string, revision uint64) {
	t.Helper()
	c := &cache{dir: dir, prefix: group, group: group, strict: true, log: slog.New(slog.DiscardHandler)}
	if s, ok := c.load(); !ok || s.Revision() != revision || c.floor != wire.NewVersion(1, revision) {
		t.Errorf("on disk is %+v with the floor %v, want revision %d", s, c.floor, revision)
	}
}

func TestClient_RepeatsFailedWriteWhileConnected(t *testing.T) {
	for _, file := range []string{"g.1.journal", "g.floor", "g.lock"} {
		t.Run(file, func(t *testing.T) {
			ads := newFakeADS(t)
			cfg := config(&gatherer{}, ads)
			cfg.CacheDir, cfg.Timing.Retry = t.TempDir(), time.Millisecond
			repair := obstruct(t, filepath.Join(cfg.CacheDir, file))
			var failed, saved atomic.Bool
			cfg.Hooks.CacheWritten = func(w CacheWritten) {
				if w.Err != nil && !failed.Swap(true) {
					repair()
				}
				saved.Store(failed.Load() && w.Err == nil)
			}
			ads.set(map[string][]string{ClusterType: {"a@1.2.aaaaaaaa"}})
			run(t, cfg)
			testwait.Until(t, "the write is repeated", saved.Load)
			wantOnDisk(t, cfg.CacheDir, "g", 2)
		})
	}
}

func TestClient_RepeatsFailedWriteWithoutAServer(t *testing.T) {
	refused := func(context.Context, string) (net.Conn, error) { return nil, errors.New("refused") }
	silent := func(ctx context.Context, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for _, test := range []struct {
		name  string
		dial  func(context.Context, string) (net.Conn, error)
		stops bool // as soon as the disk works
	}{
		{"the server refuses", refused, false},
		{"the server is silent", silent, false},
		{"the client stops", refused, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := testStore(t, newShelf())
				put(t, store, relayed(t, 1, 8, nil, "x"), RelayType)
				cfg := config(&gatherer{})
				cfg.Servers, cfg.DialOptions, cfg.Timing = []string{"127.0.0.1:1"}, []grpc.DialOption{grpc.WithContextDialer(test.dial)}, Timing{}
				cfg.Group, cfg.TypeURLs, cfg.WriteAhead, cfg.FallbackStore = "id-of-g", []string{RelayType}, true, store
				parent := filepath.Join(t.TempDir(), "data")
				cfg.CacheDir = filepath.Join(parent, "cache")
				must(t, os.Symlink("nowhere", parent)) // the directory cannot be created
				c, stop := run(t, cfg)
				time.Sleep(10 * time.Minute)
				synctest.Wait()
				if st := c.Status(); st.Revision != 8 || st.Unsaved == nil {
					t.Fatalf("with a broken disk: %+v", st)
				}
				must(t, os.Remove(parent))
				if test.stops {
					stop()
				} else {
					time.Sleep(saveRetryMax + time.Second)
					synctest.Wait()
				}
				must(t, c.Status().Unsaved)
				wantOnDisk(t, cfg.CacheDir, cfg.Group, 8)
			})
		})
	}
}

func TestCache_LocksBeforeItsFirstWrite(t *testing.T) {
	d := newDisk(t)
	repair := obstruct(t, filepath.Join(d.dir, "g.lock"))
	late := d.open("g", nil)
	defer d.shut(late)
	late.strict = true
	repair()
	other := d.open("g", nil)
	d.step(other, emptyState(), 1, "a@1.1.aaaaaaaa")
	s := stateOf(1, 2, "a@1.2.bbbbbbbb")
	if w := late.write(nil, s, nil); !errors.Is(w.Err, ErrCacheInUse) {
		t.Errorf("while another process has the lock: %v", w.Err)
	}
	wantOnDisk(t, d.dir, "g", 1)
	other.dropJournal()
	d.step(other, emptyState(), 1, "a@1.1.aaaaaaaa") // a generation that late has not seen
	d.shut(other)
	must(t, late.write(nil, s, nil).Err)
	wantOnDisk(t, d.dir, "g", 2)
}
