package traffic

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// runMeter runs a meter whose data plane 6 counts for every watch. told is the number of watches that it was last told.
func runMeter(t *testing.T, send func(context.Context, *musterv1.WatchedTraffic) error) (m *Meter, told *atomic.Int64) {
	t.Helper()
	m, told = NewMeter(send, slog.New(slog.DiscardHandler)), &atomic.Int64{}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		m.Run(t.Context(), func(watches map[string]*musterv1.TrafficWatch) map[string][]uint32 {
			told.Store(int64(len(watches)))
			return map[string][]uint32{"g": {6}}
		})
	})
	return m, told
}

func TestMeter_ReportsOnlyWatchedGroupsAndTheirSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := make(chan *musterv1.WatchedTraffic, 100)
		m, _ := runMeter(t, func(_ context.Context, report *musterv1.WatchedTraffic) error { sent <- report; return nil })
		m.Count("g", "shop", "before", Outcome{Status: 200}, 0)
		m.Renew(&musterv1.TrafficWatch{Group: "g", Sample: 2, Renewal: 1})
		if idle := <-sent; !proto.Equal(idle, &musterv1.WatchedTraffic{Group: "g", DataPlanes: []uint32{6}}) {
			t.Errorf("an idle data plane is reported as %v", idle)
		}
		for _, status := range []int{200, 302, 404, 429, 503} {
			m.Count("g", "a/b", "c", Outcome{Status: status}, 7*time.Millisecond)
		}
		m.Count("other", "a/b", "c", Outcome{Status: 200}, 0)
		m.Add("g", &musterv1.WatchedTraffic{DataPlanes: []uint32{6, 7}})
		want := &musterv1.WatchedTraffic{Group: "g", DataPlanes: []uint32{6}, Routes: []*musterv1.WatchedRoute{
			{
				Service: "a/b", Route: "c", Errors: 1, ClientErrors: 2, Latency: []uint64{1: 5, 11: 0},
				ErrorCounts:       []*musterv1.ErrorCount{{Status: 503, Requests: 1}},
				ClientErrorCounts: []*musterv1.ErrorCount{{Status: 404, Requests: 1}, {Status: 429, Requests: 1}},
			},
		}}
		if got := <-sent; !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestMeter_EndsAWatchThatIsNotRenewedWhileItsUpstreamHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, told := runMeter(t, func(context.Context, *musterv1.WatchedTraffic) error { <-t.Context().Done(); return nil })
		for _, step := range []struct {
			renewal uint64
			then    time.Duration
			want    int64
		}{
			{1, wire.TrafficLease - 2*time.Second, 1},
			{2, wire.TrafficLease - 2*time.Second, 1},
			{2, 4 * time.Second, 0}, // a repetition renews nothing
			{3, time.Second, 1},
		} {
			m.Renew(&musterv1.TrafficWatch{Group: "g", Sample: 1, Renewal: step.renewal})
			sleep.For(t.Context(), step.then)
			synctest.Wait()
			if told.Load() != step.want || m.Wants("g", "node") != (step.want == 1) {
				t.Errorf("%+v: the data planes know of %d watches", step, told.Load())
			}
		}
	})
}
