package xds

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/musterhq/muster/wire"
)

func TestSpread_ShedsForAWhileAfterAPeerReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Config{})
		asked := 0
		for range 1000 {
			st := &stream{abort: func(error) { asked++ }}
			st.movable.Store(true)
			s.streams[st] = struct{}{}
		}

		load := make(chan Load)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.Spread(ctx, func() Load { return <-load })
		defer close(load)
		// during returns how many are asked in an hour of a constant load.
		during := func(l Load) int {
			before := asked
			for end := time.Now().Add(time.Hour); time.Now().Before(end); {
				load <- l
			}
			return asked - before
		}
		if n := during(Load{Here: 1000, All: 1900, Peers: map[string]string{"b": "1"}}); n != 0 {
			t.Errorf("a small imbalance: %d asked", n)
		}
		if n := during(Load{Here: 1000, All: 1000, Peers: map[string]string{"b": "1"}}); n != 0 {
			t.Errorf("no peer has returned: %d asked", n)
		}
		// Half in each round, as none of them leaves.
		if n := during(Load{Here: 1000, All: 1000, Peers: map[string]string{"b": "2"}}); n != 500+250+125+63 {
			t.Errorf("a peer has restarted: %d asked", n)
		}
	})
}

func TestDrain_TakesHalfOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Config{})
		for range 10 {
			s.streams[&stream{abort: func(error) {}}] = struct{}{}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		defer cancel()
		began := time.Now()
		if err := s.drain(ctx, ""); err != nil || time.Since(began) != 3*time.Second {
			t.Errorf("took %s: %v", time.Since(began), err)
		}
	})
}

func TestSpread_AsksOnlyThoseThatCannotChoose(t *testing.T) {
	f := serve(t, Config{})
	f.publish(wire.ClusterType, map[string]string{"c": "1"})
	for i := range 8 {
		n := testNode(fmt.Sprint("n", i))
		if i%2 == 0 {
			n.ClientFeatures = []string{wire.ChoosesServer}
		}
		s := f.delta(f.dial())
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: n, TypeUrl: wire.ClusterType})
		recv(t, s)
	}
	streams := f.srv.open()
	f.srv.shed(t.Context(), Load{Here: 8, All: 8, Peers: map[string]string{"b": "1"}})
	asked := 0
	for _, st := range streams {
		if st.reason.Load() == nil {
			continue
		}
		asked++
		if !st.movable.Load() {
			t.Errorf("%s chooses its server, and was asked", st.client.Load().Node)
		}
	}
	if asked != 2 {
		t.Errorf("%d asked, want half of the four", asked)
	}
}
