//go:build unix

package join

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestKeeper_RenewsWhileTheDiskHangs(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	ca := newCA()
	k := storedKeeper(t, ca, time.Now().Add(-2*time.Hour), serveJoin(t, ca, func(*musterv1.JoinResponse) error { return nil }))
	k.running.Store(true)
	// Opening a named pipe blocks until its other end is open.
	pipe := filepath.Join(k.cfg.Dir, identityFile)
	if err := errors.Join(os.Remove(pipe), syscall.Mkfifo(pipe, 0o600)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		before := k.Identity()
		if err := k.Renew(t.Context()); !errors.Is(err, disk.ErrHung) || k.Identity() == before || k.Identity().expired() {
			t.Errorf("error %v; the certificate expires on %s", err, k.Identity().Expires())
		}
	}
	if failing := k.Disk().Failing(); !k.Unsaved() || len(failing) != 1 {
		t.Errorf("unsaved: %t; the status has %v", k.Unsaved(), failing)
	}

	end := must(os.OpenFile(pipe, os.O_RDWR, 0))
	if err := errors.Join(os.Remove(pipe), end.Close()); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if id, err := Read(k.cfg.Dir); err == nil && bytes.Equal(id.identity, k.Identity().identity) && !k.Unsaved() {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("the disk has returned, but lacks the newest certificate: %v", err)
		}
	}
	_ = k.files.Within(disk.AtStart, func() error { return nil }) // waits for the rest of the save
}
