package dataplane

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
)

// A relay serves nothing but whole revisions, the one of a new group included.
func TestWhole_GroupWithoutRevisionFromDisk(t *testing.T) {
	ads := newFakeADS(t)
	ads.mu.Lock()
	ads.revision = 0
	ads.mu.Unlock()
	g := &gatherer{}
	cfg := config(g, ads)
	cfg.CacheDir = t.TempDir()
	c, stop := run(t, cfg)
	testwait.Until(t, "configured", func() bool { return c.Status().Configured })
	stop()
	cfg.Servers = []string{"127.0.0.1:1"}
	c, _ = run(t, cfg)
	testwait.Until(t, "configured from disk", func() bool { return c.Status().Configured })
	updates := g.all()
	if u := updates[len(updates)-1]; !u.Cached || !u.Whole || u.Epoch != 1 || u.Revision != 0 {
		t.Errorf("update: %+v", u)
	}
}

// What is refused in part does not add up to its Manifest: a reader of the fallback store
// would refuse it, and a version is written there once.
func TestWhole_NotAfterRefusals(t *testing.T) {
	ads := newFakeADS(t)
	ads.set(map[string][]string{ClusterType: {"good@1.1.aaaaaaaa", "bad@1.1.bbbbbbbb"}})
	g := &gatherer{answer: func(u *Update) error {
		r := &Refused{}
		if _, ok := u.Types[ClusterType].Upsert["bad"]; ok {
			r.Add(ClusterType, "bad", "cannot")
		}
		return r.Err()
	}}
	cfg := config(g, ads)
	cfg.CacheDir = t.TempDir()
	c, stop := run(t, cfg)
	testwait.Until(t, "configured", func() bool { return c.Status().Configured })
	stop()
	at := newShelf()
	cfg.Servers = []string{"127.0.0.1:1"}
	cfg.FallbackStore, cfg.WriteFallbackStore = testStore(t, at), true
	c, _ = run(t, cfg)
	testwait.Until(t, "configured from disk", func() bool { return c.Status().Configured })
	updates := g.all()
	if u := updates[len(updates)-1]; u.Whole || u.Revision != 2 {
		t.Errorf("update: %+v", u)
	}
	time.Sleep(50 * time.Millisecond) // ten times what a keeper waits here
	if n := at.did("put"); n > 0 {
		t.Errorf("it is written to the fallback store: %v", at.names())
	}
}

// A relay has written what a backup gateway starts from; the gateway knows the group by
// its name only, under which nobody looks.
func TestStoreWriter_DoesNotWriteBackRelaysSnapshot(t *testing.T) {
	at := newShelf()
	h := testStore(t, at)
	put(t, h, relayed(t, 1, 5, nil, "x"), RelayType)
	if err := h.writeAlias(t.Context(), "g", alias{ID: "id-of-g"}); err != nil {
		t.Fatal(err)
	}
	g := &gatherer{}
	cfg := config(g)
	cfg.Servers, cfg.CacheDir = []string{"127.0.0.1:1"}, t.TempDir()
	cfg.FallbackStore, cfg.WriteFallbackStore = h, true
	for _, from := range []string{"the fallback store", "disk"} {
		c, stop := run(t, cfg)
		testwait.Until(t, "configured from "+from, func() bool { return c.Status().Configured })
		time.Sleep(50 * time.Millisecond) // ten times what a keeper waits here
		stop()
		updates := g.all()
		if u := updates[len(updates)-1]; !u.Whole || u.Revision != 5 {
			t.Errorf("update from %s: %+v", from, u)
		}
	}
	if names := strings.Join(at.names(), " "); len(at.names()) != 2 || strings.Contains(names, "groups/g/") {
		t.Errorf("there is %s", names)
	}
}
