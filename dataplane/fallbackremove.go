package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/musterhq/muster/wire"
)

// RemoveGroups removes what relays have written of deleted groups, in every variant: by id, the snapshots up to
// the group's last version, so that those of a later group with the id stay. Then it removes the names of the
// groups that have no objects left. It can be repeated after a failure.
func (f *FallbackStore) RemoveGroups(ctx context.Context, last map[string]wire.Version) error {
	emptied := map[string]bool{}
	for id, v := range last {
		left, err := f.removeSnapshots(ctx, id, v)
		if err != nil {
			return fmt.Errorf("remove group %s from the fallback store: %w", id, err)
		}
		emptied[id] = left == 0
	}
	listing, cancel := f.withTimeout(ctx, 0)
	defer cancel()
	names, err := f.cfg.Store.List(listing, aliasPrefix)
	for _, o := range names {
		if word, invalid := url.PathUnescape(strings.TrimPrefix(o.Name, aliasPrefix)); invalid == nil && err == nil {
			err = f.removeAliasIf(ctx, word, func(id string) bool { return emptied[id] })
		}
	}
	if err != nil {
		return fmt.Errorf("remove names from the fallback store: %w", err)
	}
	return nil
}

// removeSnapshots returns how many objects of the group stay.
func (f *FallbackStore) removeSnapshots(ctx context.Context, id string, last version) (left int, err error) {
	ctx, cancel := f.withTimeout(ctx, 0)
	defer cancel()
	objects, err := f.cfg.Store.List(ctx, groupPrefix(id))
	for _, o := range objects {
		of := f
		if _, variant, ok := strings.Cut(strings.TrimPrefix(o.Name, groupPrefix(id)), "-"); ok {
			of = f.Variant(variant)
		}
		if k, ok := of.parseObject(id, o); !ok || !k.Relay || last.Less(k.version()) {
			left++
		} else if err := f.cfg.Store.Delete(ctx, o.Name); err != nil {
			return left, err
		}
	}
	return left, err
}

// removeAliasIf removes a name, depending on the id to which it leads. One that is invalid stays.
func (f *FallbackStore) removeAliasIf(ctx context.Context, word string, gone func(id string) bool) error {
	ctx, cancel := f.withTimeout(ctx, 0)
	defer cancel()
	a, err := f.readAlias(ctx, word)
	switch {
	case errors.Is(err, ErrNoObject), errors.Is(err, errInvalidAlias), err == nil && !gone(a.ID):
		return nil
	case err != nil:
		return err
	}
	return f.cfg.Store.Delete(ctx, aliasName(word))
}
