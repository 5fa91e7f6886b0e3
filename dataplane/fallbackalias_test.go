package dataplane

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/manifest"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// relayedOf is relayed for a group of another id.
func relayedOf(t *testing.T, group string, revision uint64, key ed25519.PrivateKey) *State {
	t.Helper()
	s := relayed(t, 1, revision, key, "cluster of "+group)
	m := &musterv1.Manifest{Epoch: 1, Revision: revision, Group: group, Types: s.Manifest().GetTypes()}
	if key != nil {
		manifest.Sign(m, key)
	}
	body, err := anypb.New(m)
	if err != nil {
		t.Fatal(err)
	}
	return s.withManifest(&Resource{Version: "v", Body: body}, m)
}

// docs/operate/relays.md recommends ids where the bucket is not trusted.
func TestSnapshots_AliasCannotRedirectAnID(t *testing.T) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	at := newShelf()
	h := testStore(t, at, func(c *FallbackStoreConfig) { c.ManifestKeys = []ed25519.PublicKey{pub} })
	for _, group := range []string{"prod", "test"} {
		if _, err := h.write(t.Context(), group, relayedOf(t, group, 5, key), []string{RelayType}, verdicts{}, &claim{}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := h.Variant("grpc").write(t.Context(), "test", relayedOf(t, "test", 5, key), []string{RelayType}, verdicts{}, &claim{}); err != nil {
		t.Fatal(err)
	}
	// The stranger, who has no key:
	if err := testStore(t, at).writeAlias(t.Context(), "prod", alias{ID: "test"}); err != nil {
		t.Fatal(err)
	}
	s, err := h.newest(t.Context(), "prod", nil, version{}, func(KeptSnapshot, error) {})
	if err != nil || s == nil {
		t.Fatal(s, err)
	}
	if r, ok := s.Get(ClusterType, "a"); !ok || string(r.Body.GetValue()) != "cluster of prod" {
		t.Errorf("prod is given %v", r)
	}
	if kept, err := h.Variant("grpc").Snapshots(t.Context(), "prod"); err != nil || len(kept) > 0 {
		t.Errorf("of a variant that prod does not have there is %v, %v", kept, err)
	}

	t.Run("by who has it in service, once it was removed", func(t *testing.T) {
		g := &gatherer{}
		cfg := config(g)
		cfg.Servers, cfg.Group, cfg.FallbackStore, cfg.Timing.FallbackStoreRetry = []string{"127.0.0.1:1"}, "prod", h, 10*time.Millisecond
		c, _ := run(t, cfg)
		testwait.Until(t, "configured", func() bool { return c.Status().Configured })
		for _, name := range at.names() {
			if strings.HasPrefix(name, "groups/prod/") {
				_ = at.Delete(t.Context(), name)
			}
		}
		if _, err := h.write(t.Context(), "test", relayedOf(t, "test", 9, key), []string{RelayType}, verdicts{}, &claim{}); err != nil {
			t.Fatal(err)
		}
		looks := at.did("list groups/prod/")
		testwait.Until(t, "it looks again", func() bool { return at.did("list groups/prod/") > looks+1 })
		if n := len(g.all()); n > 1 {
			t.Errorf("it is given %+v", g.all()[1])
		}
	})
}

func TestSnapshots_NameLeadsToItsCurrentGroup(t *testing.T) {
	h := testStore(t, newShelf())
	called := map[string]string{"a": "prod", "b": "prod"} // once a is called otherwise
	writer := func(id, word string, types ...string) func(revision uint64) {
		cfg := Config{FallbackStore: h, Group: word, TypeURLs: types, Logger: slog.New(slog.DiscardHandler)}
		if len(types) > 0 {
			cfg.About = func() (string, map[string]string) { return called[id], map[string]string{"of": id} }
		}
		k := newStoreWriter(&cfg)
		return func(revision uint64) {
			t.Helper()
			if err := k.write(t.Context(), relayedOf(t, id, revision, nil)); err != nil {
				t.Fatal(err)
			}
		}
	}
	a, b := writer("a", "a", RelayType), writer("b", "b", RelayType)
	a(1)
	called["a"] = "legacy"
	b(1)
	a(2)
	writer("b", "prod")(2) // a backup gateway that calls it so
	groups, err := h.Groups(t.Context())
	if err != nil || len(groups) != 2 || groups[0].Name != "legacy" || groups[0].ID != "a" || groups[1].Name != "prod" || groups[1].ID != "b" || groups[1].Labels["of"] != "b" {
		t.Errorf("there is %+v, %v", groups, err)
	}
}

// distant is a store from which each content takes a while.
type distant struct{ *shelf }

func (d distant) Get(ctx context.Context, name string) ([]byte, error) {
	if !sleep.For(ctx, 10*time.Millisecond) {
		return nil, ctx.Err()
	}
	return d.shelf.Get(ctx, name)
}

func TestGroups_ContinuesAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const groups = 1000
		at := newShelf()
		for i := range groups {
			if err := testStore(t, at).writeAlias(t.Context(), fmt.Sprintf("group-%03d", i), alias{ID: fmt.Sprint(i), Group: true}); err != nil {
				t.Fatal(err)
			}
		}
		h := testStore(t, distant{at})
		look := func() (int, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 255*time.Millisecond)
			defer cancel()
			found, err := h.Groups(ctx)
			return len(found), err
		}
		for i, want := range []int{400, 800, groups} { // 16 at once, 25 times
			if n, err := look(); n != want || (err == nil) != (want == groups) || err != nil && strings.Count(err.Error(), "\n") > 0 {
				t.Errorf("look %d has found %d groups: %v", i+1, n, err)
			}
		}
		// Then all are read again: the labels may have changed.
		if n, _ := look(); n != 400 {
			t.Errorf("the next look has found %d", n)
		}
	})
}
