//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// An Envoy without ADS has a stream for each certificate. It is SYNCED only while the server accepts them all.
func TestStreamLimit_EnvoyWithoutADS(t *testing.T) {
	t.Parallel()
	const group = "shop"
	binary := firstEnvoy(t)
	binary.PerType = true
	s := newSiteHere(t)
	d := &deployment{t: t, api: s.API}
	s.group(t, group)
	routes := fmt.Sprintf(`routes: [{id: all, uri: /*, upstream: {nodes: {%q: 1}}}]`, startBackend(t, "a").Addr())
	names := make([]string, 1100)
	for i := range names {
		names[i] = fmt.Sprintf("h%04d", i)
	}
	p := s.startEnvoy(t, group, binary)
	awaitState := func(want musterv1.DataPlaneState, warned bool) {
		t.Helper()
		d.await(want.String(), func() error {
			dp, err := s.status(t.Context(), group, p.id)
			if err != nil {
				return err
			}
			hasWarning := strings.Contains(strings.Join(dp.GetWarnings(), "\n"), "limit of 1000 streams")
			return unless(dp.GetState() == want && hasWarning == warned, dp.String())
		})
	}

	d.run(sslsNamed(t, names...)+routes, "sync", "-g", group, "-f", "-", "--yes")
	awaitState(musterv1.DataPlaneState_DATA_PLANE_STATE_STALE, true)

	d.run(sslsNamed(t, names[700:]...)+routes, "sync", "-g", group, "-f", "-", "--yes")
	awaitState(musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED, false)
	d.await("the last certificate is served", func() error { return p.answersTLS(t.Context(), "h1099.test", "/") })
}
