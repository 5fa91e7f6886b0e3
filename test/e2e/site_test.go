//go:build e2e

package e2e

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
)

// newSite starts a server for one test.
func newSite(t *testing.T, gateways int) *site {
	t.Helper()
	dev, err := control.StartDev(t.Context(), control.DevConfig{Binary: muster, DataDir: t.TempDir(), Gateways: gateways})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("muster dev said:\n%s", tailOf(dev.Output(), 4000))
		}
		dev.Close()
	})
	return &site{Dev: dev}
}

func tailOf(s string, n int) string { return strings.TrimSpace(s[max(0, len(s)-n):]) }

// commit applies changes as one transaction and returns its revision. The request id lets a
// cluster repeat it after an election.
func (s *site) commit(ctx context.Context, group string, changes ...*musterv1.Change) (uint64, error) {
	resp, err := s.Admin.Commit(ctx, &musterv1.CommitRequest{Group: group, Changes: changes, RequestId: rand.Text()})
	return resp.GetRevision(), err
}

func (s *site) startEnvoy(t *testing.T, group string, binary envoy.Binary) *plane {
	t.Helper()
	return s.startEnvoyAt(t, group, binary, "127.0.0.1")
}
