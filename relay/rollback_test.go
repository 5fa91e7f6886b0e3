package relay

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
)

// TestRelay_LaggingRelayDoesNotUndoARollback: the link of one relay is down while
// a bad revision comes and is rolled back, so that nothing has changed for it. The other
// relay has heard of the bad revision only.
func TestRelay_LaggingRelayDoesNotUndoARollback(t *testing.T) {
	t.Parallel()
	const good, bad = 10, 20
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	c.counterTo(good)
	toAhead, toBehind := newLink(t, c.addr()), newLink(t, c.addr())
	ahead := newRelay(t, "ahead", []string{toAhead.addr()})
	behind := newRelay(t, "behind", []string{toBehind.addr()})
	serves := func(r *testRelay, revision uint64) func() bool {
		return func() bool {
			v := r.groups.versions()
			return len(v) == 1 && v[0].GetRevision() >= revision
		}
	}
	testwait.Until(t, "both relays have the good revision", func() bool { return serves(ahead, 2)() && serves(behind, 2)() })
	p := newStockPlane(t, "envoy", false, nil, ahead.addr(), behind.addr())
	testwait.Until(t, "so has the data plane", func() bool { return p.at(good * time.Millisecond) })

	toAhead.set(true, false)
	c.counterTo(bad)
	testwait.Until(t, "one relay has the bad revision", serves(behind, 3))
	toBehind.set(true, false)
	c.counterTo(good)
	toAhead.set(false, false)
	testwait.Until(t, "the other has the rollback", serves(ahead, 4))
	testwait.Until(t, "the data plane shows it", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, of := range p.held {
			if r := of["service/counter"]; r != nil && strings.HasPrefix(r.GetVersion(), "1.4.") {
				return true
			}
		}
		return false
	})

	p.move(behind.addr())
	testwait.Until(t, "the data plane has come to the relay that lags", func() bool { return behind.fleet.LiveHere("edge") == 1 })
	time.Sleep(100 * time.Millisecond) // in which it would be given what there is
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.counter != good*time.Millisecond {
		t.Errorf("what was rolled back came back: %v", p.counter)
	}
}
