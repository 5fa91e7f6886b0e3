package fleet

import (
	"testing"
	"time"
)

func TestAckedAt_IsTheTimeOfTheAcknowledgementNotOfTheReport(t *testing.T) {
	n := newNetwork(t, always)
	planes := connectMany(n.a, 3)
	n.flush()
	n.publish(2)
	var times []time.Time
	for i, wait := range []time.Duration{100 * time.Millisecond, 200 * time.Millisecond, 5 * time.Second} {
		n.clock.advance(wait)
		planes[i].synced(2)
		times = append(times, n.clock.now())
	}
	n.clock.advance(time.Minute)
	planes[2].synced(2) // nothing new
	n.flush()

	// The first two are reported as a batch.
	for r, want := range map[*Registry][]time.Time{n.a: times, n.follower: {times[1], times[1], times[2]}} {
		for i, p := range r.List("g", ListOptions{}) {
			if got := p.GetAckedAt().AsTime(); !got.Equal(want[i]) {
				t.Errorf("%s at %s: acknowledged at %s, want %s", p.GetId(), r.cfg.Server, got, want[i])
			}
		}
	}
}
