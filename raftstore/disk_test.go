package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/testwait"
)

// brokenDisk makes writes hang, or fail, on demand.
type brokenDisk struct {
	mu   sync.Mutex
	hang chan struct{} // closed when the hanging ends; nil while the disk is fine
	fail atomic.Int32  // how many of the next writes fail
	free atomic.Uint64
}

func (d *brokenDisk) hooks() diskHooks {
	d.free.Store(1 << 40)
	return diskHooks{
		before: func(string) error {
			d.mu.Lock()
			hang := d.hang
			d.mu.Unlock()
			if hang != nil {
				<-hang
				return syscall.EIO
			}
			if d.fail.Load() > 0 && d.fail.Add(-1) >= 0 {
				return syscall.EIO
			}
			return nil
		},
		free: func(string) (uint64, error) { return d.free.Load(), nil },
	}
}

func (d *brokenDisk) stall() (release func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	hang := make(chan struct{})
	d.hang = hang
	return sync.OnceFunc(func() {
		close(hang)
		d.mu.Lock()
		d.hang = nil
		d.mu.Unlock()
	})
}

// TestWatchdog_LeaderWithHungDiskIsReplaced stands in for the end of the process by
// cutting the server off the moment it asks for its end.
func TestWatchdog_LeaderWithHungDiskIsReplaced(t *testing.T) {
	parallel(t)
	disks := map[string]*brokenDisk{}
	const limit = 3 * time.Second // more than a write takes on a busy machine
	fatal := make(chan error, 3)
	var c *cluster
	cut := func(id string) { c.net.isolate(id) }
	c = newClusterLater(t, 3, func(_ int, cfg *Config) {
		d := &brokenDisk{}
		id := cfg.ServerID
		disks[id] = d
		cfg.disk, cfg.DiskTimeout = d.hooks(), limit
		cfg.Fatal = func(err error) { cut(id); fatal <- err }
	}, &c)
	mustApply(t, c.members[0].Store, groupG())
	old := c.leader()
	l := c.load(4, c.followers()...)
	l.await(t, 30)
	l.resetGap()
	begin := time.Now()
	release := disks[old.id].stall()
	defer release()
	select {
	case err := <-fatal:
		var stalled *DiskStalledError
		if !errors.As(err, &stalled) || stalled.For < limit {
			t.Errorf("got %v", err)
		}
		t.Logf("%v", err)
	case <-time.After(patience):
		t.Fatal("the hung disk went unnoticed")
	}
	c.leader(old)
	t.Logf("a new leader after %s", time.Since(begin))
	l.await(t, 20)
	t.Logf("writes paused for %s", l.longestGap())
	release()
	c.net.heal()
	l.end(c)
}

func TestStore_FollowerRecoversFromFailedWrite(t *testing.T) {
	parallel(t)
	disks := map[string]*brokenDisk{}
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		disks[cfg.ServerID] = &brokenDisk{}
		cfg.disk = disks[cfg.ServerID].hooks()
	})
	mustApply(t, c.members[0].Store, groupG())
	m := c.followers()[0]
	l := c.load(4, c.leader())
	for range 3 {
		l.await(t, 30)
		disks[m.id].fail.Store(2)
	}
	l.await(t, 30)
	l.end(c)
}

func TestStore_LeaderWithFailedWriteIsReplaced(t *testing.T) {
	parallel(t)
	disks := map[string]*brokenDisk{}
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		disks[cfg.ServerID] = &brokenDisk{}
		cfg.disk = disks[cfg.ServerID].hooks()
	})
	mustApply(t, c.members[0].Store, groupG())
	l := c.load(4, c.members...)
	l.await(t, 30)
	old := c.leader()
	term := old.raft.CurrentTerm()
	disks[old.id].fail.Store(1)
	testwait.Until(t, "a new term", func() bool {
		leader := c.leaderNow()
		return leader != nil && leader.raft.CurrentTerm() > term
	})
	l.await(t, 30)
	l.end(c)
}

func TestApply_RefusesWritesWhileDiskIsFull(t *testing.T) {
	parallel(t)
	disks := map[string]*brokenDisk{}
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		disks[cfg.ServerID] = &brokenDisk{}
		cfg.disk, cfg.MinFreeBytes = disks[cfg.ServerID].hooks(), 64<<20
	})
	mustApply(t, c.members[0].Store, groupG())
	leader, follower := c.leader(), c.followers()[0]
	refused := func(m *member) bool {
		_, err := m.Apply(testCtx(t), putService("g", "a", ""))
		var full *DiskFullError
		return errors.As(err, &full) && full.Free == 30<<20 && full.Floor == 64<<20
	}
	for _, m := range []*member{follower, c.followers()[1], leader} {
		disks[m.id].free.Store(30 << 20)
		testwait.Until(t, "it is noticed", func() bool { return m.space.check() != nil })
	}
	testwait.Until(t, "writes to be refused", func() bool { return refused(leader) })
	if !refused(follower) {
		t.Error("not refused when forwarded")
	}
	if st, err := leader.Status(); err != nil || !st.DiskFull {
		t.Errorf("status %+v, %v", st, err)
	}
	// Reads go on.
	if err := follower.ReadIndex(testCtx(t)); err != nil {
		t.Error(err)
	}
	// The one server that has room takes over.
	disks[follower.id].free.Store(1 << 40)
	testwait.Until(t, "writes to be taken again", func() bool {
		result, err := leader.Apply(testCtx(t), putService("g", "b", ""))
		return err == nil && result.Err == nil
	})
	peers, err := follower.Peers(testCtx(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range peers {
		if p.Reachable && p.DiskFull == p.Self {
			t.Errorf("%+v", p)
		}
	}
}

func TestElection_ServersWithFullDisksDoNotStand(t *testing.T) {
	parallel(t)
	disks := map[string]*brokenDisk{}
	c := newCluster(t, 3, func(i int, cfg *Config) {
		shortTimeouts(i, cfg)
		disks[cfg.ServerID] = &brokenDisk{}
		cfg.disk, cfg.MinFreeBytes = disks[cfg.ServerID].hooks(), 64<<20
	})
	mustApply(t, c.members[0].Store, repeatable(groupG()))
	old := c.leader()
	left := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == old })
	for _, d := range disks {
		d.free.Store(1 << 20)
	}
	for _, m := range c.members {
		testwait.Until(t, "it is noticed", m.log.spent.Load)
	}
	old.stop() // which hands leadership to one that cannot begin its term
	several := 4 * old.cfg.ElectionTimeout
	time.Sleep(several)
	terms := func() uint64 { return left[0].raft.CurrentTerm() + left[1].raft.CurrentTerm() }
	before := terms()
	time.Sleep(several)
	if rose := terms() - before; rose > 0 {
		t.Errorf("the terms rose by %d in %s", rose, several)
	}
	_, writeErr := left[0].Apply(testCtx(t), putService("g", "a", ""))
	for _, err := range []error{writeErr, left[0].ReadIndex(testCtx(t))} {
		if !errors.Is(err, ErrDiskFull) || !errors.Is(err, ErrNoLeader) || !strings.HasPrefix(err.Error(), "the disk of ") {
			t.Errorf("want the full disk as the cause, got %v", err)
		}
	}
	for _, m := range left {
		disks[m.id].free.Store(1 << 40)
	}
	testwait.Until(t, "writes to be taken again", func() bool {
		result, err := left[0].Apply(testCtx(t), putService("g", "b", ""))
		return err == nil && result.Err == nil
	})
}

func TestOpen_NamesDamagedLog(t *testing.T) {
	for name, damage := range map[string]func(t *testing.T, path string){
		"truncated": func(t *testing.T, path string) {
			info, _ := os.Stat(path)
			if err := os.Truncate(path, info.Size()/2); err != nil {
				t.Fatal(err)
			}
		},
		"emptied": func(t *testing.T, path string) {
			if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"both meta pages overwritten": func(t *testing.T, path string) {
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt(make([]byte, 2*os.Getpagesize()), 0); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s, stop := one(t, dir)
			mustApply(t, s, groupG())
			for range 50 {
				mustApply(t, s, putService("g", "a", string(make([]byte, 3000))))
				mustApply(t, s, putService("g", "a", ""))
			}
			stop()
			damage(t, filepath.Join(dir, "raft.db"))
			opened, err := Open(Config{DataDir: dir, Logger: quiet()})
			if err == nil {
				opened.Close()
			}
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestOpenLog_RefusesAFileThatLostOnlyFreePages(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoFreelistSync: true}) // it reuses the lowest pages first
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{1 << 20, 1, 1, 1} {
		err = errors.Join(err, db.Update(func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("conf"))
			if err != nil {
				return err
			}
			return b.Put([]byte("k"), make([]byte, size))
		}))
	}
	if err := errors.Join(err, db.Close(), os.Truncate(path, 1<<19)); err != nil {
		t.Fatal(err)
	}
	log, err := openLog(dir, diskHooks{}, nil)
	if err == nil {
		_ = log.BoltStore.Close()
	}
	if !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

func TestOpen_RemovesTemporaryFiles(t *testing.T) {
	dir := t.TempDir()
	s, stop := one(t, dir)
	mustApply(t, s, groupG())
	if err := s.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	stop()
	half := filepath.Join(dir, "snapshots", "2-9-1.tmp")
	if err := os.MkdirAll(half, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{filepath.Join(half, "state.bin"), filepath.Join(dir, "restore-123"), filepath.Join(dir, "server-id.tmp-1")} {
		if err := os.WriteFile(path, []byte("half"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := s.State().Index()
	s, _ = one(t, dir)
	for _, pattern := range []string{"snapshots/*.tmp", "restore-*", "*.tmp-*"} {
		if left, _ := filepath.Glob(filepath.Join(dir, pattern)); len(left) != 0 {
			t.Errorf("%v is still there", left)
		}
	}
	if err := s.ReadIndex(testCtx(t)); err != nil || s.State().Index() < before {
		t.Errorf("the state is at %d, was at %d: %v", s.State().Index(), before, err)
	}
}

// Raft drops entries that a snapshot holds while it appends others: the end of
// the one write must not hide that the other hangs.
func TestWatchdog_NoticesHungWriteBesideOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &logStore{}
		fatal := make(chan error, 1)
		dog := &watchdog{log: log, limit: time.Second, fatal: func(err error) { fatal <- err }}
		stop := dog.start()
		var wg sync.WaitGroup

		hang := make(chan struct{})
		wg.Go(func() { _ = log.write("the one that hangs", func() error { <-hang; return nil }) })
		synctest.Wait()
		_ = log.write("another", func() error { time.Sleep(10 * time.Millisecond); return nil })
		time.Sleep(5 * time.Second)
		select {
		case err := <-fatal:
			var stalled *DiskStalledError
			if !errors.As(err, &stalled) || stalled.Op != "the one that hangs" || stalled.For > 2*time.Second {
				t.Errorf("got %v", err)
			}
		default:
			t.Error("the hung write went unnoticed")
		}
		close(hang)
		stop()
		wg.Wait()
	})
}
