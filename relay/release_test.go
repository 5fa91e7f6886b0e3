package relay

import (
	"crypto/tls"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/wire"
)

const soon = 300 * time.Millisecond

func releasesSoon(cfg *Config) { cfg.releaseAfter = soon }

func (c *centre) deleteGroup(id string) {
	c.t.Helper()
	if _, err := c.srv.Admin().DeleteGroup(c.as(), &musterv1.DeleteGroupRequest{Group: id, Force: true}); err != nil {
		c.t.Fatal(err)
	}
}

// keeps reports whether the relay has a subscription, a series or a file of a group.
func (r *testRelay) keeps(t *testing.T, id string) bool {
	t.Helper()
	families, err := r.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if strings.Contains(f.String(), id) {
			return true
		}
	}
	files, _ := filepath.Glob(filepath.Join(r.cfg.DataDir, "*", "*"+id+"*"))
	_, found, _ := r.groups.find(id, false)
	return len(files) > 0 || found
}

func TestRelay_ReleasesADeletedGroupOnceItIsUnused(t *testing.T) {
	t.Parallel()
	for name, groups := range map[string][]string{"all groups": nil, "named groups": {"idle-one", "used-one", "stays"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCentre(t)
			for _, id := range []string{"idle-one", "used-one", "stays"} {
				c.group(id, nil)
				c.service(id, "s", 80)
			}
			store := storeAt(t, s3(t))
			stored := func(id string) bool {
				kept, err := store.Snapshots(t.Context(), id)
				variant, _ := store.Variant("grpc").Snapshots(t.Context(), id)
				names, _ := store.Groups(t.Context())
				return err != nil || len(kept)+len(variant) > 0 || slices.ContainsFunc(names, func(g dataplane.KeptGroup) bool { return g.ID == id })
			}
			region := newRelay(t, "region", []string{c.addr()}, releasesSoon, func(cfg *Config) { cfg.Groups, cfg.GRPCClients = groups, true })
			site := newRelay(t, "site", []string{region.addr()}, releasesSoon, func(cfg *Config) {
				cfg.Groups, cfg.FallbackStore, cfg.WriteFallbackStore, cfg.releaseAfter = groups, store, true, 5*soon
			})
			p := newPlane(t, "p", "used-one", []string{site.addr()})
			testwait.Until(t, "all is served and stored", func() bool { return p.has("s")() && stored("idle-one") && stored("used-one") && stored("stays") })

			c.deleteGroup("used-one")
			c.deleteGroup("idle-one")
			testwait.Until(t, "the unused group is gone", func() bool {
				return !region.keeps(t, "idle-one") && !site.keeps(t, "idle-one") && !stored("idle-one") && !region.keeps(t, "used-one")
			})
			second := newPlane(t, "second", "used-one", []string{site.addr()})
			testwait.Until(t, "the used group is still served", second.at(2))
			if away := append(c.planes("stays").GetTurnedAway(), region.fleet.TurnedAwayHere()...); len(away) > 0 {
				t.Errorf("rejected: %v", away)
			}

			_, _ = p.run.stop(), second.run.stop()
			testwait.Until(t, "the other is gone too", func() bool { return !site.keeps(t, "used-one") && !stored("used-one") })
			if !site.keeps(t, "stays") || !stored("stays") || site.Ready() != nil {
				t.Errorf("the remaining group suffered: %v", site.Ready())
			}
			c.group("idle-one", nil)
			c.service("idle-one", "back", 80)
			testwait.Until(t, "a group that returns is served", newPlane(t, "third", "idle-one", []string{site.addr()}).has("back"))
		})
	}
}

func TestRelay_LeavesTheStoreAloneAfterARebuild(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("tenant", nil)
	c.service("tenant", "s", 80)
	store, l := storeAt(t, s3(t)), newLink(t, c.addr())
	r := newRelay(t, "r", []string{l.addr()}, releasesSoon, func(cfg *Config) {
		cfg.FallbackStore, cfg.WriteFallbackStore, cfg.keepUnlisted = store, true, 2*soon
	})
	stored := func() bool {
		kept, _ := store.Snapshots(t.Context(), "tenant")
		return len(kept) > 0
	}
	testwait.Until(t, "it is stored", stored)
	l.to(newCentre(t).addr())
	testwait.Until(t, "the group is released", func() bool { return !r.keeps(t, "tenant") })
	time.Sleep(soon)
	if !stored() {
		t.Error("the fallback store has lost the group")
	}
}

func TestRelay_KeepsAGroupThatIsNotKnownToBeDeleted(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("tenant", nil)
	c.service("tenant", "s", 80)
	dir, l := t.TempDir(), newLink(t, c.addr())
	start := func() *testRelay {
		return newRelay(t, "r", []string{l.addr()}, releasesSoon, func(cfg *Config) { cfg.DataDir = dir })
	}
	r := start()
	testwait.Until(t, "it serves", func() bool { return r.Ready() == nil })
	l.to(newCentre(t).addr())
	for range 2 {
		testwait.Until(t, "it pauses", func() bool { all := r.groups.all(); return len(all) == 1 && all[0].requestsPaused(soon) })
		time.Sleep(2 * soon)
		below := newRelay(t, "below", []string{r.addr()})
		p := newPlane(t, "p", "tenant", []string{below.addr()})
		testwait.Until(t, "a relay below is served", p.has("s"))
		_ = p.run.stop()
		below.stop(t)
		r.stop(t)
		r = start()
	}
}

func TestSubscription_AsksAgainUnlessDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		err      error
		revision uint64
		deleted  bool
	}{
		"the mark":        {relayapi.NoGroup("", true), 3, true},
		"no mark":         {relayapi.NoGroup("", false), 3, false},
		"a released peer": {status.Error(codes.NotFound, ""), 3, false},
		"no permission":   {status.Error(codes.PermissionDenied, ""), 3, false},
		"an empty group":  {relayapi.NoGroup("", false), 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sub := &subscription{client: &dataplane.Client{}}
				sub.served.Store(new(wire.NewVersion(1, c.revision)))
				s := &subscriptions{subscriber: &subscriber{cfg: &Config{}}, groups: map[string]*subscription{"g": sub}}
				sub.answered(c.err)
				s.noteRefusals()
				time.Sleep(time.Minute)
				if !sub.requestsPaused(time.Minute) || s.wasDeleted("g") != c.deleted {
					t.Errorf("paused: %t, deleted: %t", sub.requestsPaused(time.Minute), s.wasDeleted("g"))
				}
				time.Sleep(9 * time.Minute)
				if sub.requestsPaused(time.Minute) != c.deleted {
					t.Errorf("paused in its next turn: %t", !c.deleted)
				}
			})
		})
	}
}

func TestRelay_LearnsOfADeletionThatItMissed(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("tenant", nil)
	c.service("tenant", "s", 80)
	regionDir, siteDir := t.TempDir(), t.TempDir()
	start := func(id, upstream, dir string) *testRelay {
		return newRelay(t, id, []string{upstream}, releasesSoon, func(cfg *Config) { cfg.DataDir = dir })
	}
	region := start("region", c.addr(), regionDir)
	site := start("site", region.addr(), siteDir)
	testwait.Until(t, "it serves", func() bool { return site.Ready() == nil })
	site.stop(t)
	c.deleteGroup("tenant")
	testwait.Until(t, "the region has released it", func() bool { return !region.keeps(t, "tenant") })
	region.stop(t)
	site = start("site", start("region", c.addr(), regionDir).addr(), siteDir)
	testwait.Until(t, "the site has released it", func() bool { return !site.keeps(t, "tenant") })
}

func TestRelay_RemovesLeftoversOnlyWithAnUpstream(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("stays", nil)
	c.service("stays", "s", 80)
	dir, l := t.TempDir(), newLink(t, c.addr())
	if err := os.Mkdir(filepath.Join(dir, groupsDir), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"former.1.base", "former.1.journal", "former.floor", ".former.2.base.tmp-1", "notes.txt"} {
		if err := os.WriteFile(filepath.Join(dir, groupsDir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	l.set(true, false)
	r := newRelay(t, "r", []string{l.addr()}, releasesSoon, func(cfg *Config) { cfg.DataDir = dir })
	time.Sleep(3 * soon)
	if !r.keeps(t, "former") {
		t.Error("a relay that is cut off removed files")
	}
	l.set(false, false)
	testwait.Until(t, "the files are gone", func() bool { return !r.keeps(t, "former") })
	if !r.keeps(t, "notes") {
		t.Error("it removed a file that is not its own")
	}
}

func TestAgent_KeepsItsDeletedGroup(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	dir := t.TempDir()
	start := func() *testRelay {
		return newRelay(t, "p", []string{c.addr()}, releasesSoon, func(cfg *Config) { cfg.Agent, cfg.Groups, cfg.DataDir = true, []string{"edge"}, dir })
	}
	agent := start()
	testwait.Until(t, "it serves, and has reported that", func() bool { return agent.Ready() == nil && len(c.planes("edge").GetRelays()) == 1 })
	c.deleteGroup("edge")
	testwait.Until(t, "it stops asking", func() bool { return agent.groups.all()[0].deleted.Load() })
	time.Sleep(3 * soon)
	agent.stop(t)
	agent = start()
	for deadline := time.Now().Add(time.Minute); agent.Ready() != nil && time.Now().Before(deadline); {
		runtime.Gosched() // a pause would be long enough to read the disk
	}
	if err, served := agent.Ready(), agent.groups.versions(); err != nil || len(served) != 1 {
		t.Errorf("the restarted agent serves %v, and its readiness is %v", served, err)
	}
	testwait.Until(t, "it serves after a restart", newPlane(t, "p", "edge", []string{agent.addr()}).at(2))
}

func TestRelay_PassesChangesOnWhileItsDiskHangs(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	dir := t.TempDir()
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) { cfg.DataDir, cfg.Upstreaming.Retry = dir, time.Millisecond })
	p := newPlane(t, "p", "edge", []string{r.addr()})
	testwait.Until(t, "it is served", p.at(c.service("edge", "s", 80)))

	back := make(chan struct{})
	resume := sync.OnceFunc(func() { close(back) })
	defer resume()
	for range 100 { // more than the disk has goroutines
		_ = r.groups.disk.Files().Do(func() error { <-back; return nil })
	}
	c.service("edge", "a", 80)
	c.group("new", nil)
	testwait.Until(t, "a new group arrives", newPlane(t, "q", "new", []string{r.addr()}).at(c.service("new", "s", 80)))
	last := c.service("edge", "b", 80)
	testwait.Until(t, "changes arrive", p.at(last))
	named := func() bool {
		return slices.ContainsFunc(c.planes("edge").GetRelays()[0].GetFailingDependencies(), func(d *musterv1.FailingDependency) bool {
			return d.GetKind() == disk.Kind && d.GetAddress() == dir
		})
	}
	testwait.Until(t, "the status names the disk", named)

	resume()
	testwait.Until(t, "the status is clear", func() bool { return !named() })
	r.stop(t)
	r = newRelay(t, "r", []string{nobody}, func(cfg *Config) { cfg.DataDir = dir })
	restarted := newPlane(t, "p", "edge", []string{r.addr()})
	testwait.Until(t, "the disk has caught up", func() bool { return restarted.at(last)() && len(r.carries()) == 2 })
	if text(restarted.State()) != text(p.State()) {
		t.Errorf("from disk: %s", text(restarted.State()))
	}
}

// The data plane has a certificate for a later group than the one that its sources have.
func TestDataPlane_RefusesAnEarlierGroupWithItsID(t *testing.T) {
	t.Parallel()
	ca, err := join.NewAuthority("example.org", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "first", 80)
	store, cache := storeAt(t, s3(t)), t.TempDir()
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) { cfg.FallbackStore, cfg.WriteFallbackStore = store, true })
	old := newPlane(t, "old", "edge", []string{r.addr()}, func(cfg *dataplane.Config) { cfg.CacheDir = cache })
	testwait.Until(t, "it is served and stored", func() bool {
		kept, _ := store.Snapshots(t.Context(), "edge")
		return old.has("first")() && len(kept) > 0
	})
	if err := old.run.stop(); err != nil {
		t.Fatal(err)
	}
	_, created := r.groups.created("edge")
	certified := func(groupCreated time.Time) func(*dataplane.Config) {
		both := issued(t, ca, join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, ID: "new", Group: "edge", GroupCreated: groupCreated})
		cert, err := tls.X509KeyPair(both, both)
		if err != nil {
			t.Fatal(err)
		}
		return func(cfg *dataplane.Config) {
			cfg.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
			// The relay does not see the certificate, as if it were of an earlier release.
			cfg.DialOptions = []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
		}
	}
	for name, source := range map[string]func(*dataplane.Config){
		"cache": func(cfg *dataplane.Config) { cfg.CacheDir = cache },
		"store": func(cfg *dataplane.Config) { cfg.FallbackStore = store },
		"relay": func(cfg *dataplane.Config) { cfg.Servers = []string{r.addr()} },
	} {
		var log lockedLog
		later := newPlane(t, "new", "edge", []string{nobody}, source, certified(created.Add(time.Nanosecond)), log.of)
		testwait.Until(t, "it refuses the "+name, func() bool { return log.has("earlier group") })
		if err := later.run.stop(); err != nil || later.Status().Configured {
			t.Errorf("it took the configuration of the %s: %v", name, err)
		}
		same := newPlane(t, "new", "edge", []string{nobody}, source, certified(created))
		testwait.Until(t, "the group's own data plane takes that of the "+name, same.has("first"))
		_ = same.run.stop()
	}

	// Before the first certificate, the join token has the time.
	var log lockedLog
	unjoined := newPlane(t, "new", "edge", []string{nobody}, func(cfg *dataplane.Config) { cfg.FallbackStore = store.Since(created.Add(time.Second)) }, log.of)
	testwait.Until(t, "it refuses the store by its token", func() bool { return log.has("earlier group") })
	if err := unjoined.run.stop(); err != nil || unjoined.Status().Configured {
		t.Errorf("it took the configuration of the store: %v", err)
	}

	var issuedTo dataplane.Config
	certified(created.Add(time.Nanosecond))(&issuedTo)
	var current atomic.Pointer[tls.Config]
	current.Store(&tls.Config{})
	joining := newPlane(t, "new", "edge", []string{nobody}, func(cfg *dataplane.Config) {
		cfg.FallbackStore, cfg.RenewTLS = store, func() (*tls.Config, error) { return current.Load(), nil }
	})
	testwait.Until(t, "without a certificate it takes that of the store", joining.has("first"))
	current.Store(issuedTo.TLS)
	testwait.Until(t, "the certificate ends that", func() bool { return !joining.Status().Configured && !joining.has("first")() })
}

// lockedLog keeps the log of a data plane.
type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lockedLog) of(cfg *dataplane.Config) { cfg.Logger = slog.New(slog.NewTextHandler(l, nil)) }

func (l *lockedLog) has(words string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), words)
}
