package relay

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRelay_WritesAgainWhenTheDiskWorks(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	revision := c.service("edge", "s", 80)
	for _, file := range []string{groupsDir, grpcDir, listFile, revokedFile} {
		t.Run(file, func(t *testing.T) {
			dir, l := t.TempDir(), newLink(t, c.addr())
			// Neither a file nor a directory can take the place of the other.
			path := filepath.Join(dir, file)
			var err error
			if filepath.Ext(file) == "" {
				err = os.WriteFile(path, nil, 0o600)
			} else {
				err = os.Mkdir(path, 0o700)
			}
			if err != nil {
				t.Fatal(err)
			}
			start := func() *testRelay {
				return newRelay(t, "r", []string{l.addr()}, func(cfg *Config) { cfg.DataDir, cfg.Upstreaming.Retry = dir, 10*time.Millisecond })
			}
			r := start()
			testwait.Until(t, "it serves", func() bool { return r.Ready() == nil })
			r.groups.wantGRPC("edge")
			testwait.Until(t, "it serves gRPC clients", func() bool { return r.groups.serves("edge", true) })
			r.control.revoke([]*musterv1.Revocation{{Group: "other", At: timestamppb.Now()}})
			if !r.diskBehind() {
				t.Error("the disk counts as up to date")
			}
			l.set(true, false)
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			testwait.Until(t, "the disk has everything", func() bool { return !r.diskBehind() })
			r.stop(t)

			r = start()
			testwait.Until(t, "it serves from disk", func() bool { return r.Ready() == nil && r.groups.serves("edge", true) })
			if got := r.groups.versions()[0].GetRevision(); got != revision {
				t.Errorf("it serves revision %d, want %d", got, revision)
			}
			if got := r.control.revoked.Load().All(); len(got) != 1 {
				t.Errorf("revocations: %v", got)
			}
		})
	}
}

func TestNew_WithoutADataDirectory(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cause error
		save  func(*Relay) // nil if the relay must not start
		file  string
	}{
		"full":          {syscall.ENOSPC, func(r *Relay) { r.groups.save() }, listFile},
		"read-only":     {syscall.EROFS, func(r *Relay) { r.control.saveRevoked() }, revokedFile},
		"not permitted": {cause: syscall.EACCES},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{
				ID: "r", Upstream: []string{"127.0.0.1:0"}, UpstreamInsecure: true, Insecure: true, Addr: "127.0.0.1:0",
				DataDir: filepath.Join(t.TempDir(), "data"),
			}
			r, err := open(cfg, func(dir string, _ os.FileMode) error { return &os.PathError{Op: "mkdir", Path: dir, Err: c.cause} })
			if c.save == nil {
				if !errors.Is(err, c.cause) {
					t.Errorf("got %v, want %v", err, c.cause)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			c.save(r)
			if _, err := os.Stat(filepath.Join(cfg.DataDir, c.file)); err != nil {
				t.Error(err)
			}
		})
	}
}
