package relay

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// carries returns the ids of the groups that the relay serves.
func (r *testRelay) carries() []string {
	var ids []string
	for _, v := range r.groups.versions() {
		ids = append(ids, v.GetGroup())
	}
	return ids
}

// unlisted returns the ids of those that its upstream does not list any more.
func (r *testRelay) unlisted() []string {
	var ids []string
	l, _ := r.groups.current()
	for _, g := range l.Groups {
		if g.Unlisted {
			ids = append(ids, g.ID)
		}
	}
	return ids
}

func (r *testRelay) stop(t testing.TB) {
	t.Helper()
	if err := r.run.stop(); err != nil {
		t.Fatal(err)
	}
}

func TestRelay_RestartServesUnlistedGroupsFromDisk(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	for _, name := range []string{"edge", "shop"} {
		c.group(name, map[string]string{"env": "prod"})
		c.service(name, "s", 80)
	}
	l := newLink(t, c.addr())
	dir := t.TempDir()
	start := func(change func(*Config)) *testRelay {
		return newRelay(t, "region", []string{l.addr()}, func(cfg *Config) { cfg.DataDir = dir; change(cfg) })
	}
	prod := func(cfg *Config) { cfg.Labels = map[string]string{"env": "prod"} }
	both := []string{"edge", "shop"}
	r := start(prod)
	testwait.Until(t, "both are served", func() bool { return slices.Equal(r.carries(), both) })

	_, err := c.srv.Admin().UpdateGroup(c.as(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "edge", Name: "edge", Labels: map[string]string{"env": "test"}}})
	if err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the relay hears of it", func() bool { return slices.Equal(r.unlisted(), []string{"edge"}) })
	r.stop(t)

	// A start with a mistake in between: the relay is asked for what there is not.
	r = start(func(cfg *Config) { cfg.Groups = []string{"edeg"} })
	testwait.Until(t, "it has heard from the upstream", func() bool { return errors.Is(r.Ready(), errNoGroup) })
	r.stop(t)

	l.set(true, false)
	r = start(prod)
	testwait.Until(t, "without an upstream both are served", func() bool { return slices.Equal(r.carries(), both) })
	r.stop(t)

	if err := errors.Join(os.Remove(filepath.Join(dir, listFile)), os.WriteFile(filepath.Join(dir, beforeFile), []byte("{"), 0o600)); err != nil {
		t.Fatal(err)
	}
	r = start(func(cfg *Config) { cfg.Groups = both })
	testwait.Until(t, "without a list those that are named are", func() bool { return slices.Equal(r.carries(), both) })
	r.stop(t)

	l.set(false, false)
	r = start(prod)
	testwait.Until(t, "with an upstream it is as that says", func() bool { return r.Ready() == nil })
	time.Sleep(fallBackAfter + 100*time.Millisecond)
	if got := r.carries(); !slices.Equal(got, []string{"shop"}) {
		t.Errorf("served are %v", got)
	}
}

func TestNew_RefusesADataDirectoryInUse(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	r := newRelay(t, "one", []string{c.addr()})
	if _, err := New(Config{ID: "two", Upstream: []string{c.addr()}, UpstreamInsecure: true, Insecure: true, Addr: "127.0.0.1:0", DataDir: r.cfg.DataDir}); !errors.Is(err, dataplane.ErrCacheInUse) {
		t.Errorf("another relay there: %v", err)
	}
}

// An admin port, say, speaks neither muster's protocol of relays nor xDS.
func TestRelay_ForgetsAWrongUpstream(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	dir := t.TempDir()
	start := func(upstream string) *testRelay {
		return newRelay(t, "r", []string{upstream}, func(cfg *Config) { cfg.DataDir, cfg.Groups = dir, []string{"edge"} })
	}
	r := start(unimplemented(t))
	testwait.Until(t, "it takes the upstream for another control plane", r.groups.isGeneric)
	r.stop(t)
	r = start(c.addr())
	testwait.Until(t, "with the right one it serves", func() bool { return slices.Equal(r.carries(), []string{"edge"}) })
}

func TestRelay_RestartServesGRPCClientsFromDisk(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	l := newLink(t, c.addr())
	dir := t.TempDir()
	start := func() *testRelay {
		return newRelay(t, "r", []string{l.addr()}, func(cfg *Config) { cfg.DataDir = dir })
	}
	r := start()
	testwait.Until(t, "it serves", func() bool { return r.Ready() == nil })
	r.groups.wantGRPC("edge")
	both := func() bool { return r.Ready() == nil && r.groups.serves("edge", true) }
	testwait.Until(t, "it serves gRPC clients, too", both)
	r.stop(t)
	l.set(true, false)
	r = start()
	testwait.Until(t, "both from its disk", both)
	time.Sleep(fallBackAfter + 500*time.Millisecond)
	if !both() {
		t.Error("it does not any more")
	}
}
