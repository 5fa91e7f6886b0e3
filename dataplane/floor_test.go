package dataplane

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

func TestFloor_IsOverwrittenInPlace(t *testing.T) {
	d := newDisk(t)
	c := d.open("g", nil)
	var first os.FileInfo
	for _, v := range []version{wire.NewVersion(1, 9), wire.NewVersion(1, 10), wire.NewVersion(1<<64-1, 1<<64-1)} {
		if err := c.writeFloor(v.Epoch, v.Revision, true); err != nil {
			t.Fatal(err)
		}
		now, err := os.Stat(c.path("floor"))
		if err != nil {
			t.Fatal(err)
		}
		if first == nil {
			first = now
		}
		if !os.SameFile(first, now) || now.Size() != floorLen {
			t.Errorf("version %v: the file is another, or of %d bytes", v, now.Size())
		}
		b, err := os.ReadFile(c.path("floor"))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := parseFloor(b); err != nil || got != v {
			t.Errorf("version %v is read as %v: %v", v, got, err)
		}
	}
	d.shut(c)
	// A process replaces the file once: it may be of a release that wrote another length.
	c = d.open("g", nil)
	defer d.shut(c)
	c.floor = version{}
	if err := c.writeFloor(2, 1, true); err != nil {
		t.Fatal(err)
	}
	if now, err := os.Stat(c.path("floor")); err != nil || os.SameFile(first, now) {
		t.Errorf("the file of another process is overwritten: %v", err)
	}
}

func TestFloor_RisesWhenAWriteAheadFails(t *testing.T) {
	d := newDisk(t)
	before, after := stateOf(1, 5, "a@1.5.aaaaaaaa"), stateOf(1, 6, "a@1.6.bbbbbbbb")
	update := &Update{Types: map[string]TypeUpdate{}}
	c := d.open("g", nil)
	c.strict = true
	if w := c.write(emptyState(), before, update); w.Err != nil {
		t.Fatal(w.Err)
	}
	_ = c.journal.Close() // the disk takes no more
	if w := c.write(before, after, update); w.Err == nil {
		t.Fatal("it was written")
	}
	d.shut(c)
	c = d.open("g", nil)
	c.strict = true
	if s, ok := c.load(); !ok || s.Revision() != 5 || c.floor != wire.NewVersion(1, 6) {
		t.Errorf("on disk is %v, and the floor at %v", s, c.floor)
	}
	d.shut(c)

	if err := os.Remove(c.path("floor")); err != nil {
		t.Fatal(err)
	}
	for _, strict := range []bool{true, false} {
		c = d.open("g", nil)
		c.strict = strict
		if _, ok := c.load(); !ok || c.floorLost != strict {
			t.Errorf("write-ahead %v: without a floor it is lost: %v", strict, c.floorLost)
		}
		d.shut(c)
	}
}

func TestFloor_SurvivesRestart(t *testing.T) {
	revisions := func(ads *fakeADS, from, to int, reached func(uint64)) {
		for revision := from; revision <= to; revision++ {
			ads.set(map[string][]string{ClusterType: {fmt.Sprintf("a@1.%d.aaaaaaa%d", revision, revision)}})
			reached(uint64(revision))
		}
	}
	for what, test := range map[string]struct {
		damage func(dir string) error
		answer func(calls int) error
	}{
		"with a damaged journal": {damage: func(dir string) error {
			journals, err := filepath.Glob(filepath.Join(dir, "*.journal"))
			for _, path := range journals {
				err = errors.Join(err, os.Truncate(path, 0))
			}
			return err
		}},
		"with a handler that fails at first": {answer: func(calls int) error {
			if calls <= 2 {
				return errors.New("address already in use")
			}
			return nil
		}},
	} {
		t.Run(what, func(t *testing.T) {
			ahead, behind := newFakeADS(t), newFakeADS(t)
			cfg := config(&gatherer{}, ahead)
			cfg.CacheDir = t.TempDir()
			c, stop := run(t, cfg)
			revisions(ahead, 2, 9, func(revision uint64) {
				testwait.Until(t, "it follows", func() bool { return c.Status().Revision == revision })
			})
			stop()
			revisions(behind, 2, 5, func(uint64) {})
			if test.damage != nil {
				if err := test.damage(cfg.CacheDir); err != nil {
					t.Fatal(err)
				}
			}
			calls := 0
			g := &gatherer{answer: func(*Update) error {
				calls++
				if test.answer == nil {
					return nil
				}
				return test.answer(calls)
			}}
			cfg.Handler, cfg.Servers = g, []string{behind.addr}
			c, _ = run(t, cfg)
			testwait.Until(t, "the server is left", func() bool { return errors.Is(c.Status().LastError, errBehind) })
			testwait.Until(t, "what is on disk is in service", func() bool { return c.Status().Configured })
			for _, u := range g.all() {
				if !u.Cached {
					t.Errorf("revision %d of the server was given to the handler", u.Revision)
				}
			}
		})
	}
}
