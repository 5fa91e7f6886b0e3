package fleet

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// waiting runs a Wait in a synctest bubble and collects its progress.
type waiting struct {
	seen []*musterv1.WaitResponse
	err  error
	done chan struct{}
}

func startWait(ctx context.Context, r *Registry, spec WaitSpec) *waiting {
	w := &waiting{done: make(chan struct{})}
	go func() {
		defer close(w.done)
		w.err = r.Wait(ctx, "g", spec, func(p *musterv1.WaitResponse) error {
			w.seen = append(w.seen, p)
			return nil
		})
	}()
	synctest.Wait()
	return w
}

func (w *waiting) finished() bool {
	time.Sleep(2 * progressInterval)
	synctest.Wait()
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

func (w *waiting) last() *musterv1.WaitResponse { return w.seen[len(w.seen)-1] }

func all(v uint64) WaitSpec { return WaitSpec{Version: rev(v), Percent: 100, Min: 1} }

func TestWait_ReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(2))
		a := connect(r, 1, "a").subscribe(wire.ClusterType)
		b := connect(r, 2, "b").subscribe(wire.ClusterType)
		w := startWait(t.Context(), r, all(2))
		if p := w.last(); p.GetAcked() != 0 || p.GetConnected() != 2 || len(p.GetMissing()) != 2 || p.GetDone() {
			t.Fatalf("first progress = %v", p)
		}
		a.ack(wire.ClusterType, 2)
		if w.finished() {
			t.Fatal("done with one of two")
		}
		if p := w.last(); p.GetAcked() != 1 || p.GetMissing()[0].GetId() != "b" {
			t.Fatalf("progress = %v", p)
		}
		b.ack(wire.ClusterType, 2)
		if !w.finished() || w.err != nil || !w.last().GetDone() || w.last().GetAcked() != 2 {
			t.Fatalf("err = %v, last = %v", w.err, w.last())
		}
	})
}

func TestWait_Percent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(2))
		for i := range 20 {
			d := connect(r, uint64(i+1), fmt.Sprintf("dp-%02d", i)).subscribe(wire.ClusterType)
			if i < 18 {
				d.ack(wire.ClusterType, 2)
			}
		}
		connect(r, 99, "gone").disconnect()
		if w := startWait(t.Context(), r, WaitSpec{Version: rev(2), Percent: 90, Min: 1}); !w.finished() || w.err != nil {
			t.Fatalf("18 of 20 are not 90%%: %v", w.err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w := startWait(ctx, r, WaitSpec{Version: rev(2), Percent: 95, Min: 1})
		<-w.done
		var reached *NotReachedError
		if !errors.As(w.err, &reached) || reached.Last.GetAcked() != 18 || len(reached.Last.GetMissing()) != 2 {
			t.Fatalf("err = %v", w.err)
		}
	})
}

func TestWait_Min(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(1))
		w := startWait(t.Context(), r, all(1))
		if w.finished() {
			t.Fatal("done with nobody connected")
		}
		connect(r, 1, "a").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)
		if !w.finished() || w.err != nil {
			t.Fatalf("err = %v", w.err)
		}
	})
}

func TestWait_OnlyOwnRefusalsBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(8))
		d := connect(r, 1, "a").subscribe(wire.ClusterType).nack(wire.ClusterType, "service/pay", "no").synced(8)
		own := startWait(t.Context(), r, all(7)) // what nack says it refused
		if own.last().GetRefused() != 1 {
			t.Errorf("progress = %v, want one that refuses", own.last())
		}
		if own.finished() {
			t.Fatal("revision 7 was refused and its wait is done")
		}
		if p := own.last(); len(p.GetMissing()) != 1 || p.GetMissing()[0].GetState() != nacked {
			t.Fatalf("progress = %v", p)
		}
		if other := startWait(t.Context(), r, all(8)); !other.finished() || other.err != nil || other.last().GetAckedRefusing() != 1 {
			t.Fatalf("revision 8 waits for what 7 brought: %v", other.err)
		}
		r.Published("g", rev(9))
		d.ack(wire.ClusterType, 9, "service/pay")
		if !own.finished() || own.err != nil {
			t.Fatalf("the refusal is cleared and the wait goes on: %v", own.err)
		}
	})
}

func TestWait_RefusedPortBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(8))
		d := connect(r, 1, "a").subscribe(wire.ListenerType)
		r.Nacked(d.s, xds.Nacked{TypeURL: wire.ListenerType, Detail: "in use", Refused: []xds.Refused{{Name: compile.ListenerHTTP, Rev: 1}}})
		d.synced(8)
		w := startWait(t.Context(), r, all(8))
		if w.finished() || w.last().GetRefused() != 1 {
			t.Fatalf("progress = %v", w.last())
		}
		d.ack(wire.ListenerType, 8, compile.ListenerHTTP)
		if !w.finished() || w.err != nil {
			t.Fatalf("err = %v", w.err)
		}
	})
}

func TestWait_NewerRevisionCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(9))
		connect(r, 1, "a").subscribe(wire.ClusterType).ack(wire.ClusterType, 9)
		if w := startWait(t.Context(), r, all(4)); !w.finished() || w.err != nil {
			t.Fatalf("err = %v", w.err)
		}
	})
}

// A new control plane starts at revision 1; its data planes have a higher one.
func TestWait_DataPlaneAheadDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		committed := uint64(2)
		history := func(c *Config) {
			c.CommittedAt = func(_ string, v Version) (at time.Time, ok bool) { return at, v.Epoch == 1 && v.Revision <= committed }
		}
		r, _ := newRegistry(t, history)
		r.Published("g", rev(2))
		d := connect(r, 1, "a").subscribe(wire.ClusterType).ack(wire.ClusterType, 6)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		if w := startWait(ctx, r, all(2)); w.finished() {
			t.Fatal("a data plane with revision 6 of another history counts for revision 2 of this one")
		}
		check := func(state musterv1.DataPlaneState) {
			t.Helper()
			p := one(t, r, "a")
			if p.GetState() != state || p.GetRevision() != 6 || len(p.GetWarnings()) != 1 || !strings.Contains(p.GetWarnings()[0], "it has version 1.6, the newest here is 1.2") {
				t.Errorf("status %v", p)
			}
		}
		check(stale)
		// Another server published it first.
		committed = 6
		if w := startWait(ctx, r, all(2)); !w.finished() {
			t.Error("revision 6 of this control plane does not count for revision 2")
		}
		if p := one(t, r, "a"); p.GetState() != synced || len(p.GetWarnings()) > 0 {
			t.Errorf("status %v", p)
		}
		committed = 2
		d.disconnect()

		// A server that learns the version from the requests sends nothing.
		r, _ = newRegistry(t, history)
		r.Published("g", rev(2))
		d = connect(r, 2, "a").subscribe(wire.ClusterType).ack(wire.ClusterType, 2)
		r.Ahead(d.s, rev(6)) // as the request for the next type shows
		check(stale)
		d.disconnect()
		check(offline)
		d = connect(r, 3, "a").subscribe(wire.ClusterType)
		check(stale)
		r.Published("g", Version{Epoch: 2, Revision: 2})
		r.Synced(d.s, Version{Epoch: 2, Revision: 2})
		if p := one(t, r, "a"); p.GetState() != synced || p.GetRevision() != 2 || len(p.GetWarnings()) > 0 {
			t.Errorf("status %v", p)
		}
	})
}

func TestWait_EndsWithGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(1))
		w := startWait(t.Context(), r, all(1))
		r.Dropped("g")
		if !w.finished() || !errors.Is(w.err, ErrGroupDropped) {
			t.Fatalf("err = %v, want ErrGroupDropped", w.err)
		}
	})
}

func TestWait_EndsWhenProgressFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newRegistry(t)
		r.Published("g", rev(1))
		broken := errors.New("broken pipe")
		err := r.Wait(t.Context(), "g", all(1), func(*musterv1.WaitResponse) error { return broken })
		if !errors.Is(err, broken) {
			t.Fatalf("err = %v", err)
		}
		if g := r.findOrAdd("g"); len(g.waiters) != 0 {
			t.Fatal("the waiter is still registered")
		}
	})
}

func TestWait_LargeGroupIsCountedRarelyAndEndsPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, always)
		planes := connectMany(n.a, 2*largeGroup)
		n.flush()
		n.publish(2)
		ctx, cancel := context.WithCancel(t.Context())
		w, canceled := startWait(t.Context(), n.follower, all(2)), startWait(ctx, n.follower, all(2))
		acknowledge := func(planes []*dp) {
			for _, d := range planes {
				d.synced(2)
			}
			n.flush()
		}
		for i := range 10 {
			if acknowledge(planes[i : i+1]); w.finished() || len(w.seen) != 1 {
				t.Fatalf("progress after %d acknowledgements: %v", i+1, w.last())
			}
		}
		cancel()
		<-canceled.done
		if reached := new(NotReachedError); !errors.As(canceled.err, &reached) || reached.Last.GetAcked() != 10 {
			t.Errorf("the canceled wait ended with %v, want 10 acknowledgements", canceled.err)
		}
		if time.Sleep(recheckInterval); w.finished() || w.last().GetAcked() != 10 {
			t.Fatalf("progress after a second: %v", w.last())
		}
		if acknowledge(planes[:len(planes)-1]); w.finished() {
			t.Fatal("done without the last data plane")
		}
		planes[len(planes)-1].disconnect()
		if n.flush(); !w.finished() || w.err != nil {
			t.Fatalf("not done: %v, %v", w.last(), w.err)
		}
	})
}
