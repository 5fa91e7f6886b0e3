package session

import (
	"fmt"
	"strings"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func TestSession_AWatchIsRenewedAndLeavesNoEvents(t *testing.T) {
	plain := snapshot.Empty("g", 1).Next(wire.NewVersion(1, 1), compile.Delta{})
	taken := plain.Next(wire.NewVersion(1, 2), compile.Delta{Upsert: []compile.Resource{{Key: compile.Key{TypeURL: wire.RuntimeType, Name: wire.TrafficLayer}, Body: []byte("raw")}}})
	rollout := plain.NextStaged(wire.NewVersion(1, 2), compile.Delta{}, compile.Delta{}, &musterv1.Rollout{Id: 2, DataPlanes: 1})
	envoy := Client{Family: Envoy, Delta: true, View: snapshot.View{Client: compile.ViewDelta, Draw: 1}}
	for name, c := range map[string]struct {
		client Client
		snap   *snapshot.Snapshot
		want   string // what the renewals 1, 1, 2 and 0 send, and whether the client then counts
	}{
		"Envoy":                     {envoy, plain, "25s true, true, 25s true, 0s false"},
		"Envoy in a rollout":        {envoy, rollout, "true, true, true, false"},
		"a raw layer with the name": {envoy, taken, "false, false, false, false"},
		"gateway":                   {Client{Family: Muster, Delta: true, TrafficNotices: true}, plain, "notice true, true, notice true, false"},
	} {
		now := time.Now()
		s := New(&Config{Encoder: snapshot.NewEncoder(snapshot.EncoderConfig{}), Timing: Timing{}.WithDefaults()}, c.client, now, c.snap)
		request := func(m *discoveryv3.DeltaDiscoveryRequest) {
			raw, _ := proto.Marshal(m)
			if r, err := ParseDelta(raw); err != nil || s.Request(now, &r) != nil {
				t.Fatalf("%s: %v was refused", name, m)
			}
		}
		// answer acknowledges the responses, and describes what a watch must not cause as an event.
		answer := func() (out string) {
			for effects := s.Effects(); len(effects) > 0; effects = s.Effects() {
				for _, e := range effects {
					if !e.ForWatch {
						out += "event "
					}
					if e.Frame == nil {
						continue
					}
					resp := &discoveryv3.DeltaDiscoveryResponse{}
					if err := proto.Unmarshal(append(e.Frame.Bytes[:len(e.Frame.Bytes):len(e.Frame.Bytes)], NonceField(e.Nonce)...), resp); err != nil {
						t.Fatal(err)
					}
					if resp.GetTypeUrl() == wire.TrafficNoticeType {
						out += "notice "
						continue
					}
					for _, r := range resp.GetResources() {
						out += r.GetTtl().AsDuration().String() + " "
					}
					request(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: resp.GetTypeUrl(), ResponseNonce: resp.GetNonce()})
				}
			}
			return out
		}
		request(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.RuntimeType, ResourceNamesSubscribe: []string{wire.TrafficLayer}})
		answer()
		var got []string
		for _, renewal := range []uint64{1, 1, 2, 0} {
			s.WatchTraffic(renewal)
			if err := s.Update(now, c.snap); err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(answer(), s.CountsForWatch()))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
