package dataplane

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// runWriter runs a writer of the group "g" until the test ends.
func runWriter(t *testing.T, store *FallbackStore) *storeWriter {
	w := newStoreWriter(&Config{
		FallbackStore: store, Group: "id-of-g", TypeURLs: []string{RelayType}, Logger: slog.New(slog.DiscardHandler),
		About: func() (string, map[string]string) { return "g", nil },
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return w
}

// dated is a store whose listing shows that an object was written again.
type dated struct{ *shelf }

func (d dated) List(ctx context.Context, prefix string) ([]Object, error) {
	objects, err := d.shelf.List(ctx, prefix)
	for i, o := range objects {
		objects[i].Modified = time.Unix(int64(d.did("put "+o.Name)), 0)
	}
	return objects, err
}

// pass lets the time of a synctest bubble pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestStoreWriter_FollowsContentOfOneVersion(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	// A step is a writer and its state: old or new content, signed or not, cached or confirmed.
	for _, test := range []struct {
		name   string
		steps  []string
		stored string // empty for any
		writes int
	}{
		{"upgrade", []string{"a old", "a new"}, "new", 2},
		{"downgrade", []string{"a old", "a new", "a old"}, "old", 3},
		{"upgrade with a restart", []string{"a old", "b old cached", "b new"}, "new", 2},
		{"a new writer", []string{"a old", "b new"}, "new", 2},
		{"both upgrade", []string{"a old", "b old", "a new", "b new"}, "new", 2},
		{"a start from disk", []string{"a new", "b old cached"}, "new", 1},
		{"a reconnect to the old release", []string{"a old", "b new", "a old"}, "new", 2},
		{"a start at the old release", []string{"a old", "a new", "b old"}, "new", 4},
		{"opposite changes", []string{"a old", "a new", "b new", "b old"}, "", 1 + 2*mostReplacements},
		{"signing begins", []string{"a old", "a old signed"}, "old signed", 2},
		{"a writer without signatures", []string{"a old signed", "b old", "b new"}, "old signed", 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				at := newShelf()
				store := testStore(t, dated{at})
				stateOf := func(words []string) *State {
					if slices.Contains(words, "signed") {
						return relayed(t, 1, 8, key, words[0])
					}
					return relayed(t, 1, 8, nil, words[0])
				}
				writers := map[string]*storeWriter{"a": runWriter(t, store), "b": runWriter(t, store)}
				for _, step := range test.steps {
					words := strings.Fields(step)
					writers[words[0]].offer(stateOf(words[1:]), slices.Contains(words, "cached"))
					pass(5 * time.Minute)
				}
				pass(time.Hour)
				if n := at.did("put groups/"); n > test.writes {
					t.Errorf("%d writes, want at most %d", n, test.writes)
				}
				got, err := store.newest(t.Context(), "g", []string{RelayType}, version{}, nil)
				must(t, err)
				if test.stored != "" && storedContent(got) != storedContent(stateOf(strings.Fields(test.stored))) {
					t.Errorf("the store does not have %q", test.stored)
				}
			})
		})
	}
}

func TestStoreWriter_WritersWithDifferentKeysStopWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := newShelf()
		for _, key := range []string{"sixteen bytes or more", "another key of sixteen"} {
			runWriter(t, testStore(t, dated{at}, func(c *FallbackStoreConfig) { c.Key = []byte(key) })).offer(relayed(t, 1, 8, nil, "x"), false)
		}
		pass(time.Hour)
		before := at.did("put ")
		pass(time.Hour)
		if n := at.did("put ") - before; n != 0 {
			t.Errorf("%d writes in the second hour", n)
		}
	})
}

func TestStoreWriter_RestoresWhatTheStoreLoses(t *testing.T) {
	for _, test := range []struct {
		name, prefix string
		damage       bool // instead of deleting
	}{
		{"all is deleted", "", false},
		{"snapshots are deleted", "groups/", false},
		{"names are deleted", "names/", false},
		{"all is truncated", "", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				at := newShelf()
				store := testStore(t, dated{at})
				runWriter(t, store).offer(relayed(t, 1, 8, nil, "x"), true)
				pass(time.Hour)
				if puts, gets := at.did("put "), at.did("get groups/"); puts != 2 || gets != 1 {
					t.Errorf("without a loss: %d writes and %d downloads", puts, gets)
				}
				for range 2 * mostReplacements {
					for _, name := range at.names() {
						switch {
						case !strings.HasPrefix(name, test.prefix):
						case test.damage:
							at.edit(name, truncate)
						default:
							must(t, at.Delete(t.Context(), name))
						}
					}
					pass(store.cfg.Recheck + writeSpread)
					if got, err := store.newest(t.Context(), "g", []string{RelayType}, version{}, func(KeptSnapshot, error) {}); got == nil {
						t.Fatalf("not restored: %v, %v", at.names(), err)
					}
				}
			})
		})
	}
}
