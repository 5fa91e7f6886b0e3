//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/control"
)

// released is releasedBinary, and makes the test run in parallel.
func released(t *testing.T, commit string) string {
	t.Helper()
	binary := releasedBinary(t, commit)
	t.Parallel()
	return binary
}

// releasedBinary returns the binary of a release, or skips the test.
func releasedBinary(t *testing.T, commit string) string {
	t.Helper()
	binary := os.Getenv("MUSTER_E2E_" + commit)
	if binary == "" {
		t.Skipf("MUSTER_E2E_%s is not set to the binary of that release: run make e2e-upgrade", commit)
	}
	return binary
}

// TestUpgrade_OneServerAfterAnother replaces the servers of a cluster of commit 68ca236, while its
// command line writes with the key of its key file, and a gateway follows.
func TestUpgrade_OneServerAfterAnother(t *testing.T) {
	earlier := released(t, "68CA236")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	must := func(out string, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	c, err := control.StartCluster(ctx, earlier, t.TempDir(), 3)
	must("", err)
	defer c.Close()
	must(c.CLI(ctx, "", "group", "create", "default"))
	gateway, err := control.Start(muster, "gateway", "--servers", strings.Join(c.XDSAddrs, ","), "--http-addr", "127.0.0.1:0", "--https-addr", "", "--status-addr", "")
	must("", err)
	defer gateway.Kill()

	var writer errgroup.Group
	writing, stop := context.WithCancel(ctx)
	defer func() { stop(); _ = writer.Wait() }()
	written := 0
	writer.Go(func() error {
		for ; writing.Err() == nil; written++ {
			if _, err := c.CLI(ctx, fmt.Sprintf("consumers: [{username: u%d}]", written), "apply", "-f", "-"); err != nil {
				return err
			}
			sleep.For(writing, writeInterval)
		}
		return nil
	})
	at := func(m *control.Member) *control.API {
		return &control.API{Binary: muster, Home: c.Home, Key: c.Key, AdminAddrs: []string{m.AdminAddr}}
	}
	replace := func(m *control.Member, binary string) {
		t.Helper()
		must("", m.Stop())
		m.Binary = binary
		must("", m.Start())
		must("", c.Ready(ctx, m))
	}
	first := c.Members[0]
	newEntries := [][]string{{"api-key", "create", "new", "--role", "viewer", "--all-groups"}, {"certificate", "revoke", "relay/r"}}
	replace(first, muster)
	for _, args := range newEntries {
		if _, err := at(first).CLI(ctx, "", args...); err == nil || !strings.Contains(strings.ToLower(err.Error()), "upgrade") {
			t.Errorf("%v beside older servers: %v", args, err)
		}
	}
	replace(first, earlier) // the way back is open
	for _, m := range c.Members {
		replace(m, muster)
	}
	for _, args := range newEntries {
		must("", eventually(ctx, time.Minute, func() error { // until it has a connection to the last one again
			_, err := at(first).CLI(ctx, "", args...)
			return err
		}))
	}
	stop()
	must("", writer.Wait())
	for _, m := range c.Members {
		if got := strings.Count(must(at(m).CLI(ctx, "", "dump")), "username: u"); got != written || got == 0 {
			t.Errorf("%s has %d of %d writes", m.ID, got, written)
		}
	}
	must("", eventually(ctx, time.Minute, func() error {
		if status, err := c.CLI(ctx, "", "dp", "status"); !strings.Contains(status, "SYNCED") {
			return fmt.Errorf("%v: %s", err, status)
		}
		return nil
	}))
	t.Logf("%d writes during the upgrade", written)
}
