package fleet

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// perType describes a stream of an Envoy without ADS, at a server that accepts limit of them.
func perType(typeURL string, limit int) func(*xds.Stream) {
	return func(s *xds.Stream) { s.TypeURL, s.UserAgent, s.MaxStreams = typeURL, "envoy/1.40.0", limit }
}

func TestStreamLimit_StaleAtEveryServer(t *testing.T) {
	p := newPair(t)
	connect(p.a, 1, "dp", perType(wire.ListenerType, 3)).subscribe(wire.ListenerType).synced(1)
	connect(p.a, 2, "dp", perType(wire.SecretType, 3)).subscribe(wire.SecretType).synced(1)
	p.report()
	wantState(t, p.b, "dp", synced, 1)

	last := connect(p.a, 3, "dp", perType(wire.SecretType, 3)).subscribe(wire.SecretType).synced(1)
	p.report()
	for _, r := range []*Registry{p.a, p.b} {
		warnings := wantState(t, r, "dp", stale, 0).GetWarnings()
		if len(warnings) != 1 || !strings.Contains(warnings[0], "limit of 3 streams") {
			t.Errorf("warnings = %q, want one about the limit", warnings)
		}
	}

	last.disconnect()
	p.report()
	for _, r := range []*Registry{p.a, p.b} {
		if warnings := wantState(t, r, "dp", synced, 1).GetWarnings(); len(warnings) > 0 {
			t.Errorf("warnings = %q below the limit", warnings)
		}
	}
}

// A data plane with several connections can have more streams than are tracked.
func TestStreamLimit_UntrackedStreamsKeepItStale(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("g", rev(1))
	listeners := connect(r, 1, "dp", perType(wire.ListenerType, 2)).subscribe(wire.ListenerType).synced(1)
	tracked := connect(r, 2, "dp", perType(wire.SecretType, 2)).subscribe(wire.SecretType).synced(1)
	untracked := connect(r, 3, "dp", perType(wire.SecretType, 2)).subscribe(wire.SecretType)
	tracked.disconnect()
	wantState(t, r, "dp", stale, 0)

	untracked.disconnect()
	listeners.disconnect()
	connect(r, 4, "dp", perType(wire.ListenerType, 2)).subscribe(wire.ListenerType).synced(1)
	wantState(t, r, "dp", synced, 1)
}

func TestStreamLimit_EveryStreamBelowItCounts(t *testing.T) {
	r, _ := newRegistry(t)
	r.Published("g", rev(1))
	const limit = 2000
	for id := range uint64(limit - 3) {
		connect(r, 10+id, "dp", perType(wire.EndpointType, limit)).subscribe(wire.EndpointType).synced(1)
	}
	connect(r, 1, "dp", perType(wire.ListenerType, limit)).subscribe(wire.ListenerType).synced(1)
	wantState(t, r, "dp", synced, 1)
	connect(r, 2, "dp", perType(wire.SecretType, limit)).subscribe(wire.SecretType).nack(wire.SecretType, "x", "no")
	wantState(t, r, "dp", nacked, 0)
}
