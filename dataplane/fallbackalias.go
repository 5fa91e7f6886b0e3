package dataplane

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
)

const aliasPrefix = "names/"

func aliasName(word string) string { return aliasPrefix + escapeName(word) }

// Snapshots returns the snapshots of a group, by id or name: newest first, and for one version
// a relay's first.
func (f *FallbackStore) Snapshots(ctx context.Context, group string) ([]KeptSnapshot, error) {
	kept, there, err := f.list(ctx, group)
	// If the word has objects it is a group's id, even if an alias exists: aliases are not
	// signed, and a writer of the store could redirect an id to another group.
	if err != nil || there || f.ids {
		return kept, err
	}
	a, err := f.readAlias(ctx, group)
	if errors.Is(err, ErrNoObject) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	kept, _, err = f.list(ctx, a.ID)
	return kept, err
}

// KeptGroup is a group that relays have written to a fallback store.
type KeptGroup struct {
	ID, Name string
	Labels   map[string]string
}

// aliasCache holds the aliases that an interrupted call of Groups has read, for the next call.
type aliasCache struct {
	mu sync.Mutex
	of map[objectStamp]alias
}

// readsAtOnce bounds the concurrent reads of aliases.
const readsAtOnce = 16

// Groups returns the groups that relays have written, sorted by name. Unreadable ones are left
// out and reported in the error. When ctx ends early it returns those read so far, and the next
// call reads the others.
func (f *FallbackStore) Groups(ctx context.Context) ([]KeptGroup, error) {
	objects, err := f.cfg.Store.List(ctx, aliasPrefix)
	if err != nil {
		return nil, fmt.Errorf("list the fallback store: %w", err)
	}
	var (
		reading sync.WaitGroup
		places  = make(chan struct{}, readsAtOnce)
		mu      sync.Mutex
		out     []KeptGroup
		refused []error
		missed  int
	)
	for _, o := range objects {
		word, err := url.PathUnescape(strings.TrimPrefix(o.Name, aliasPrefix))
		if err != nil {
			continue // not an alias
		}
		places <- struct{}{}
		reading.Go(func() {
			defer func() { <-places }()
			a, err := f.readName(ctx, word, o)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil && ctx.Err() != nil:
				missed++
			case err != nil:
				refused = append(refused, err)
			case a.Group:
				out = append(out, KeptGroup{ID: a.ID, Name: word, Labels: a.Labels})
			}
		})
	}
	reading.Wait()
	if missed > 0 {
		refused = append(refused, fmt.Errorf("%d of %d names in the fallback store are not read yet: %w", missed, len(objects), ctx.Err()))
	} else {
		f.names.forget()
	}
	slices.SortFunc(out, func(a, b KeptGroup) int { return cmp.Compare(a.Name, b.Name) })
	return out, errors.Join(refused...)
}

// readName is readAlias with aliasCache.
func (f *FallbackStore) readName(ctx context.Context, word string, o Object) (alias, error) {
	at := stampOf(KeptSnapshot{Object: o})
	f.names.mu.Lock()
	a, ok := f.names.of[at]
	f.names.mu.Unlock()
	if ok {
		return a, nil
	}
	a, err := f.readAlias(ctx, word)
	if err != nil {
		return a, err
	}
	f.names.mu.Lock()
	defer f.names.mu.Unlock()
	if f.names.of == nil {
		f.names.of = map[objectStamp]alias{}
	}
	f.names.of[at] = a
	return a, nil
}

func (n *aliasCache) forget() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.of = nil
}

var errInvalidAlias = errors.New("is invalid")

// readAlias returns the alias of a name, or ErrNoObject.
func (f *FallbackStore) readAlias(ctx context.Context, word string) (a alias, err error) {
	b, err := f.cfg.Store.Get(ctx, aliasName(word))
	if err != nil {
		return a, fmt.Errorf("read the fallback store: %w", err)
	}
	fr, header, err := newFrameReader(bytes.NewReader(b), word, f.aead)
	if err == nil && header.Kind != "name" {
		err = errNotCache
	}
	var payload []byte
	if err == nil {
		payload, err = fr.read()
	}
	if err == nil {
		err = json.Unmarshal(payload, &a)
	}
	if err != nil {
		return alias{}, fmt.Errorf("the name %q in the fallback store %w: %w", word, errInvalidAlias, noEOF(err))
	}
	return a, nil
}

// alias maps a name to a group's id.
type alias struct {
	ID string `json:"id"`
	// Group reports whether it is the group's own name, not only a writer's name for it.
	Group  bool              `json:"group,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

func (a alias) equal(b alias) bool {
	return a.ID == b.ID && a.Group == b.Group && maps.Equal(a.Labels, b.Labels)
}

func (f *FallbackStore) writeAlias(ctx context.Context, word string, a alias) error {
	payload, err := json.Marshal(a)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	fw, err := newFrameWriter(&b, cacheHeader{Kind: "name", Group: word}, f.aead)
	if err != nil {
		return err
	}
	if err := fw.write(payload); err != nil {
		return err
	}
	return f.cfg.Store.Put(ctx, aliasName(word), b.Bytes())
}
