package session

import (
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func TestSession_WaitsForAnAnswerWhileTheLinkIsBusy(t *testing.T) {
	for name, c := range map[string]struct {
		busy, ends time.Duration
		backlog    int
	}{
		"an idle link":             {0, 5 * time.Minute, 64 << 20},
		"a long transfer":          {20 * time.Minute, 25 * time.Minute, 64 << 20},
		"a link that never pauses": {3 * time.Hour, 65 * time.Minute, 64 << 20},
		"unrelated traffic":        {3 * time.Hour, 6 * time.Minute, 200 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Unix(1000, 0)
			cfg := &Config{Encoder: snapshot.NewEncoder(snapshot.EncoderConfig{}), Timing: Timing{}.WithDefaults()}
			s := New(cfg, Client{Family: Envoy, Delta: true}, start, snapshot.Empty("g", 1))
			raw, _ := proto.Marshal(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.ClusterType})
			r, err := ParseDelta(raw)
			if err != nil || s.Request(start, &r) != nil {
				t.Fatal("the request is refused")
			}
			var waited time.Duration
			for ; waited < 2*time.Hour; waited += time.Minute {
				s.Transferred(start.Add(waited), time.Time{}, start.Add(min(waited, c.busy)), c.backlog)
				if s.Tick(start.Add(waited)) != nil {
					break
				}
			}
			if waited != c.ends {
				t.Errorf("the stream ended after %s, want %s", waited, c.ends)
			}
		})
	}
}
