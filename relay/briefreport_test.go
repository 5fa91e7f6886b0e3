package relay

import (
	"context"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// tappedControl is a control stream that passes its reports to a test.
type tappedControl struct {
	grpc.ClientStream
	sent func(*musterv1.RelayReport)
}

func (s tappedControl) SendMsg(m any) error {
	if req, ok := m.(*musterv1.AttendRequest); ok && req.GetReport() != nil {
		s.sent(req.GetReport())
	}
	return s.ClientStream.SendMsg(m)
}

func TestRelay_ReportsOnlyTheChangedGroup(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("busy", nil)
	c.group("quiet", nil)
	var mu sync.Mutex
	var brief [][]*musterv1.RelayState
	sent := func(r *musterv1.RelayReport) {
		mu.Lock()
		defer mu.Unlock()
		if r.GetBrief() {
			brief = append(brief, r.GetRelays())
		}
	}
	tap := func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, d, cc, method, opts...)
		return tappedControl{stream, sent}, err
	}
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) { cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainStreamInterceptor(tap)) })
	newRelay(t, "agent", []string{r.addr()}, func(cfg *Config) { cfg.Agent, cfg.Groups = true, []string{"quiet"} })
	testwait.Until(t, "the server knows both", func() bool { return len(c.planes("quiet").GetRelays()) == 2 })
	for port := range int32(4) { // some may go in a whole report, which is due every few seconds
		revision := c.service("busy", "s", 80+port)
		testwait.Until(t, "the server knows the relay's revision", func() bool {
			return slices.ContainsFunc(c.planes("busy").GetRelays(), func(x *musterv1.Relay) bool { return x.GetServedRevision() == revision })
		})
	}
	if relays := c.planes("quiet").GetRelays(); len(relays) != 2 {
		t.Errorf("the other group has the relays %v", relays)
	}
	mu.Lock()
	defer mu.Unlock()
	if len(brief) == 0 {
		t.Error("no report was brief")
	}
	for _, relays := range brief {
		if len(relays) != 1 || len(relays[0].GetGroups()) > 1 {
			t.Errorf("a brief report has %v", relays)
		}
	}
}
