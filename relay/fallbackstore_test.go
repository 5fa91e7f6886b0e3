package relay

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/dataplane/bucket"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server"
)

// s3 is a bucket on an S3 server that others wrote.
func s3(t *testing.T) *bucket.Bucket {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("edge"); err != nil {
		t.Fatal(err)
	}
	srv := httptest.NewServer(gofakes3.New(backend).Server())
	t.Cleanup(srv.Close)
	b, err := bucket.New(bucket.Config{Name: "edge", Prefix: "prod", Endpoint: srv.URL, Insecure: true, AccessKeyID: "id", SecretAccessKey: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b
}

func storeAt(t *testing.T, at dataplane.ObjectStore, keys ...ed25519.PublicKey) *dataplane.FallbackStore {
	t.Helper()
	h, err := dataplane.NewFallbackStore(dataplane.FallbackStoreConfig{
		Store: at, Key: []byte("sixteen bytes or more"), ManifestKeys: keys, Interval: 50 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func valueOf(m prometheus.Metric) float64 {
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		panic(err) // a metric of our own
	}
	return out.GetCounter().GetValue() + out.GetGauge().GetValue()
}

const nobody = "127.0.0.1:1"

func TestRelay_FallbackStoreServesWhatTheRelayServed(t *testing.T) {
	t.Parallel()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := newCentre(t, func(cfg *server.Config) { cfg.ManifestKey = key })
	if _, err := c.srv.Admin().CreateGroup(c.as(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "id-of-edge", Name: "edge"}}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"one", "two", "three"} {
		c.service("edge", name, 80)
	}
	c.remove("edge", "two")
	at := s3(t)
	keeping := func(cfg *Config) { cfg.FallbackStore, cfg.WriteFallbackStore = storeAt(t, at, pub), true }
	// Two write the same: one does, or both the same object.
	r, other := newRelay(t, "r", []string{c.addr()}, keeping), newRelay(t, "other", []string{c.addr()}, keeping)
	below := newPlane(t, "below", "edge", []string{r.addr()})
	testwait.Until(t, "it has its group", below.at(4))
	for _, each := range []*testRelay{r, other} {
		testwait.Until(t, "what is served is in the fallback store", func() bool {
			return valueOf(each.metrics.fallback.revision.WithLabelValues("id-of-edge")) == 4
		})
	}
	want := text(below.State())
	for _, stop := range []*running{r.run, other.run} {
		if err := stop.stop(); err != nil {
			t.Fatal(err)
		}
	}

	away := newLink(t, c.addr())
	away.set(true, false)
	moved := newPlane(t, "moved", "edge", []string{away.addr()}, func(cfg *dataplane.Config) { cfg.FallbackStore = storeAt(t, at, pub) })
	testwait.Until(t, "a data plane with nothing has it", moved.at(4))
	if got := text(moved.State()); got != want {
		t.Errorf("it has\n%s\nwant\n%s", got, want)
	}
	away.set(false, false)
	testwait.Until(t, "a server confirms it", func() bool { return moved.Status().Server != "" && !moved.Status().Cached })
	moved.mu.Lock()
	if moved.fetched > 0 {
		t.Errorf("it fetched %d resources that it had", moved.fetched)
	}
	moved.mu.Unlock()

	l := newLink(t, c.addr())
	l.set(true, false)
	agent := newRelay(t, "agent", []string{l.addr()}, func(cfg *Config) {
		cfg.Groups, cfg.FallbackStore, cfg.ManifestKeys = []string{"edge"}, storeAt(t, at, pub), []ed25519.PublicKey{pub}
	})
	beside := newPlane(t, "beside", "edge", []string{agent.addr()})
	testwait.Until(t, "an agent with nothing serves it", beside.at(4))
	if got := text(beside.State()); got != want {
		t.Errorf("beside the agent there is\n%s\nwant\n%s", got, want)
	}
	if agent.Ready() != nil {
		t.Error("the agent is not ready")
	}
	l.set(false, false)
	rev := c.service("edge", "four", 80)
	testwait.Until(t, "and goes on with the upstream", beside.at(rev))
	testwait.Until(t, "which knows the group's name", func() bool {
		groups := agent.groups.all()
		return len(groups) == 1 && groups[0].id == "id-of-edge"
	})
	if kept, err := storeAt(t, at).Snapshots(t.Context(), "edge"); err != nil || kept[0].Revision != 4 {
		t.Errorf("an agent has written: %v, %v", kept, err)
	}
}

func TestRelay_ServesWhileTheFallbackStoreFails(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "one", 80)
	gone, err := bucket.New(bucket.Config{Name: "edge", Endpoint: "http://" + nobody, Insecure: true, AccessKeyID: "id", SecretAccessKey: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gone.Close)
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) { cfg.FallbackStore, cfg.WriteFallbackStore = storeAt(t, gone), true })
	p := newPlane(t, "p", "edge", []string{r.addr()})
	testwait.Until(t, "it serves", p.at(1))
	testwait.Until(t, "it has tried to write", func() bool {
		return valueOf(r.metrics.fallback.writes.WithLabelValues("edge", "failed")) > 0
	})
	testwait.Until(t, "and goes on to serve", p.at(c.service("edge", "two", 80)))
}

// moody fails to list for a while.
type moody struct {
	dataplane.ObjectStore
	over   string // the beginning of the names
	better time.Time
}

func (m moody) List(ctx context.Context, prefix string) ([]dataplane.Object, error) {
	if strings.HasPrefix(prefix, m.over) && time.Now().Before(m.better) {
		return nil, errors.New("slow down")
	}
	return m.ObjectStore.List(ctx, prefix)
}

func TestRelay_FindsItsGroupsInTheFallbackStore(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	at := s3(t)
	for _, name := range []string{"edge", "shop", "test"} {
		c.group(name, map[string]string{"env": map[bool]string{true: "prod", false: "test"}[name != "test"]})
		c.service(name, "s", 80)
	}
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) { cfg.FallbackStore, cfg.WriteFallbackStore = storeAt(t, at), true })
	testwait.Until(t, "all are there", func() bool {
		kept, err := storeAt(t, at).Groups(t.Context())
		return err == nil && len(kept) == 3
	})
	r.stop(t)
	for what, change := range map[string]func(*Config){
		"by name, when the listing of one fails at first": func(cfg *Config) {
			cfg.Groups = []string{"edge", "shop"}
			cfg.FallbackStore = storeAt(t, moody{at, "groups/edge/", time.Now().Add(fallBackAfter + 500*time.Millisecond)})
		},
		"by labels": func(cfg *Config) {
			cfg.Labels, cfg.FallbackStore = map[string]string{"env": "prod"}, storeAt(t, at)
		},
	} {
		t.Run(what, func(t *testing.T) {
			site := newRelay(t, "site", []string{nobody}, change)
			testwait.Until(t, "they are served", func() bool { return slices.Equal(site.carries(), []string{"edge", "shop"}) })
		})
	}
}

func TestFallbackMetrics_HaveTheirOldNamesToo(t *testing.T) {
	m := newMetrics()
	m.fallback.revision.WithLabelValues("edge").Set(4)
	families, err := m.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		got[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
	}
	if revision := got["muster_relay_fallback_store_revision"]; revision != 4 {
		t.Errorf("the revision is %v, not 4", revision)
	}
}
