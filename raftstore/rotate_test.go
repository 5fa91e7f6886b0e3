package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/raftstore/atrest"
)

// needsOnly checks that keys open a stopped server's log and every one of its snapshots.
func needsOnly(t *testing.T, cfg Config, keys *atrest.Keys) {
	t.Helper()
	cfg.AtRest = keys
	(&member{cfg: cfg}).offline(t, func(s *Store) {
		metas, err := s.snaps.List()
		if err != nil || len(metas) == 0 {
			t.Errorf("%d snapshots, %v", len(metas), err)
		}
		for _, meta := range metas {
			if _, err := s.readStored(meta.ID); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestRotateAtRestKey_OwnKeyFileDuringWrites(t *testing.T) {
	parallel(t)
	wrapper, err := atrest.Passphrase("a passphrase", 2)
	if err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, 3, func(_ int, cfg *Config) {
		cfg.KeyFile = KeyFile{Path: filepath.Join(t.TempDir(), "key"), Create: true, Wrapper: wrapper}
	})
	leader := c.leader()
	mustApply(t, leader.Store, repeatable(groupG()))
	l := c.load(2, c.members...)
	for _, m := range c.members {
		testwait.Until(t, "it is ready", func() bool { return m.Ready() == nil })
		for range 2 {
			l.await(t, 5)
			testwait.Until(t, "a snapshot", func() bool { return m.raft.Snapshot().Error() == nil })
		}
		before := m.AtRestKey().GetPublicKey()
		key, changed, err := leader.RotateAtRestKey(testCtx(t), m.id)
		if err != nil || !changed || key.GetPublicKey() == before || key.GetOldKeys() != 0 {
			t.Fatalf("%v, changed %v, %v", key, changed, err)
		}
	}
	l.end(c)
	for _, m := range c.members {
		m.stop()
		content, err := os.ReadFile(m.cfg.KeyFile.Path)
		if err != nil || !atrest.IsStream(content) {
			t.Fatalf("the key file is not wrapped: %v", err)
		}
		keys, _, err := atrest.Open(content, wrapper)
		if err != nil || keys.Len() != 1 || keys.Public() != m.AtRestKey().GetPublicKey() {
			t.Fatalf("the key file does not have exactly the new key: %v", err)
		}
		needsOnly(t, m.cfg, keys)
	}
}

func TestRotateAtRestKey_SuppliedKeyFile(t *testing.T) {
	for name, restart := range map[string]bool{"while running": false, "after a restart": true} {
		t.Run(name, func(t *testing.T) {
			old, fresh := atRestKey(t), atRestKey(t)
			cfg := Config{DataDir: t.TempDir(), Bootstrap: true, KeyFile: KeyFile{Path: filepath.Join(t.TempDir(), "key")}}
			supply := func(text string) {
				if err := os.WriteFile(cfg.KeyFile.Path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			supply(old)
			s, stop := start(t, cfg)
			writeNeedles(t, s)
			supply(fresh + old)
			if restart {
				stop()
				if s, stop = start(t, cfg); !s.AtRestKey().GetOldKeysNeeded() {
					t.Error("the snapshots still need the old key")
				}
			}
			testwait.Until(t, "it is ready", func() bool { return s.Ready() == nil })
			key, _, err := s.RotateAtRestKey(testCtx(t), s.id)
			if err != nil || key.GetOldKeys() != 1 || key.GetOldKeysNeeded() {
				t.Fatalf("%v, %v", key, err)
			}
			stop()
			if text, _ := os.ReadFile(cfg.KeyFile.Path); string(text) != fresh+old {
				t.Error("the server changed a key file that it did not create")
			}
			needsOnly(t, cfg, atRest(t, fresh))
		})
	}
}

func TestRotateAtRestKey_RefusesPlaintextDirectory(t *testing.T) {
	s, _ := one(t, t.TempDir())
	if _, _, err := s.RotateAtRestKey(testCtx(t), s.id); !errors.Is(err, ErrRefused) {
		t.Errorf("err = %v", err)
	}
}
