package relay

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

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
			eventually(t, "it serves", func() bool { return r.Ready() == nil })
			r.groups.wantGRPC("edge")
			eventually(t, "it serves gRPC clients", func() bool { return r.groups.serves("edge", true) })
			r.control.revoke([]*musterv1.Revocation{{Group: "other", At: timestamppb.Now()}})
			if !r.diskBehind() {
				t.Error("the disk counts as up to date")
			}
			l.set(true, false)
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			eventually(t, "the disk has everything", func() bool { return !r.diskBehind() })
			r.stop(t)

			r = start()
			eventually(t, "it serves from disk", func() bool { return r.Ready() == nil && r.groups.serves("edge", true) })
			if got := r.groups.versions()[0].GetRevision(); got != revision {
				t.Errorf("it serves revision %d, want %d", got, revision)
			}
			if got := r.control.revoked.Load().All(); len(got) != 1 {
				t.Errorf("revocations: %v", got)
			}
		})
	}
}
