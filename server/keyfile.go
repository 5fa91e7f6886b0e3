package server

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// ownKeys returns the keys of the key file if that is in the data directory, where the server creates it.
func (s *Server) ownKeys() []auth.Key {
	if s.cfg.Keys == nil || s.cfg.KeysFile == "" || filepath.Dir(s.cfg.KeysFile) != filepath.Clean(s.cfg.DataDir) {
		return nil
	}
	return s.cfg.Keys.All()
}

// isFirstKey reports whether a key is valid and looks like the one that a server creates at its first start.
// Key files have no other mark of it.
func isFirstKey(k *musterv1.ApiKey) bool {
	first := auth.Key{Name: auth.FirstKeyName, Role: auth.RoleAdmin}.Proto()
	return k.GetName() == first.GetName() && k.GetInFiles() && state.APIKeyWorks(k, time.Now()) && proto.Equal(k.GetGrant(), first.GetGrant())
}

// acceptsOwnFirstKey reports whether the server's own key file has a first key that the cluster lacks.
func (s *Server) acceptsOwnFirstKey() bool {
	return slices.ContainsFunc(s.ownKeys(), func(k auth.Key) bool {
		_, stored := s.store.State().APIKey(k.Hash)
		return !stored && isFirstKey(k.Proto())
	})
}

// expireOwnKeys marks the keys in the server's own key file that the cluster has revoked or replaced as expired,
// until ctx ends. Otherwise the server would accept them again after losing its store.
func (s *Server) expireOwnKeys(ctx context.Context) error {
	ended := func(k auth.Key) bool {
		stored, ok := s.store.State().APIKey(k.Hash)
		return ok && !state.APIKeyWorks(stored, time.Now()) && state.APIKeyWorks(k.Proto(), time.Now())
	}
	for failing := false; sleep.For(ctx, time.Second); {
		if !slices.ContainsFunc(s.ownKeys(), ended) { // they follow the file within reloadInterval
			continue
		}
		err := auth.EditKeys(s.cfg.KeysFile, func(keys []auth.Key) ([]auth.Key, error) {
			for i, k := range keys {
				if ended(k) {
					keys[i].Expires = time.Unix(0, 0).UTC()
				}
			}
			return keys, nil
		})
		if err != nil && !failing {
			s.cfg.Logger.Warn("cannot mark a revoked key in the key file", "error", err)
		}
		failing = err != nil
	}
	return nil
}
