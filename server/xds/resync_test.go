package xds

import (
	"sync/atomic"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

func TestServer_ResyncIsNotARejection(t *testing.T) {
	var rejections atomic.Int32
	f := serve(t, Config{TurnedAway: func(*Stream, error) { rejections.Add(1) }})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	relay := testNode("relay")
	relay.UserAgentName, relay.ClientFeatures = wire.RelayAgent, []string{release.Current.Feature()}

	s := f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{
		Node: relay, TypeUrl: wire.RelayedType, ResourceNamesSubscribe: []string{"*"},
		InitialResourceVersions: map[string]string{wire.HeldName: wire.HeldVersion(wire.NewVersion(1, 1), wire.DigestOf("other", "content"))},
	})
	wantEnd(t, s, codes.FailedPrecondition, "") // released relays resync on this code
	if n := rejections.Load(); n != 0 {
		t.Errorf("%d rejections after a resync", n)
	}

	s = f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: relay})
	wantEnd(t, s, codes.InvalidArgument, "")
	testwait.Until(t, "an invalid request is a rejection", func() bool { return rejections.Load() == 1 })
}
