package relay

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

// stall holds back the responses of a relay's streams while it is set.
type stall struct{ atomic.Bool }

// of returns the change of a configuration that stalls the streams of a method.
func (s *stall) of(method string) func(*Config) {
	return func(cfg *Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, name string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				stream, err := open(ctx, desc, cc, name, opts...)
				if err != nil || !strings.HasSuffix(name, method) {
					return stream, err
				}
				return stalledStream{stream, s, ctx.Done()}, nil
			}))
	}
}

type stalledStream struct {
	grpc.ClientStream
	stall *stall
	done  <-chan struct{}
}

func (s stalledStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	for s.stall.Load() {
		select {
		case <-s.done:
			return context.Canceled
		case <-time.After(5 * time.Millisecond):
		}
	}
	return err
}

func TestRelay_BehindIsNotReadyAndSendsDataPlanesElsewhere(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	var revisions stall
	impatient := func(cfg *Config) { cfg.RebalanceAfter = 2 * time.Second }
	stuck := newRelay(t, "stuck", []string{c.addr()}, impatient, revisions.of("DeltaAggregatedResources"))
	below := newRelay(t, "below", []string{stuck.addr()}, impatient)
	agent := newRelay(t, "agent", []string{stuck.addr()}, impatient, func(cfg *Config) { cfg.Agent = true })
	ready := func(want bool) func() bool {
		return func() bool {
			for _, r := range []*testRelay{stuck, below, agent} {
				r.groups.published.requireWhole() // makes it report now
			}
			return (stuck.Ready() == nil) == want && (below.Ready() == nil) == want && (agent.control.behind() == nil) == want && agent.Ready() == nil
		}
	}
	testwait.Until(t, "all are ready", ready(true))
	mobile := newPlane(t, "mobile", "edge", []string{stuck.addr(), c.addr()}, func(cfg *dataplane.Config) { cfg.Timing.Rebalance = -1 })
	testwait.Until(t, "it is at the relay", func() bool { return mobile.at(1)() && mobile.Status().Server == stuck.addr() })

	revisions.Store(true)
	rev := c.service("edge", "s", 81)
	testwait.Until(t, "the relay and the one below are not ready, but the agent is", ready(false))
	testwait.Until(t, "the data plane with another address has the change", mobile.at(rev))
	bound := newPlane(t, "bound", "edge", []string{stuck.addr()})
	testwait.Until(t, "one without is still served", bound.at(1))

	revisions.Store(false)
	testwait.Until(t, "all are ready again", ready(true))
	testwait.Until(t, "the change arrives", bound.at(rev))
}

func TestRelay_UpstreamThatConfirmsNothingCountsAsLost(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	var responses stall
	r := newRelay(t, "r", []string{c.addr()}, responses.of("Attend"), func(cfg *Config) { cfg.Upstreaming.FirstResponse = 300 * time.Millisecond })
	cutOff := func(want bool) func() bool {
		return func() bool {
			r.groups.published.requireWhole() // makes it report now
			return r.control.Route().GetCutOff() == want
		}
	}
	testwait.Until(t, "it has a route", cutOff(false))
	responses.Store(true)
	testwait.Until(t, "it is cut off", cutOff(true))
	responses.Store(false)
	testwait.Until(t, "it has a route again", cutOff(false))
}

func TestRelay_DataPlanesReturnToARestartedRelay(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	l := newLink(t, c.addr())
	home, other := newRelay(t, "home", []string{l.addr()}), newRelay(t, "other", []string{c.addr()})
	p := newPlane(t, "p", "edge", []string{home.addr(), other.addr()}, func(cfg *dataplane.Config) { cfg.Timing.Rebalance = 20 * time.Millisecond })
	at := func(r *testRelay) func() bool { return func() bool { return p.Status().Server == r.addr() } }
	testwait.Until(t, "it is at the preferred relay", at(home))
	addr := home.addr()
	if err := home.run.stop(); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "it fails over", at(other))
	home = newRelay(t, "home", []string{l.addr()}, func(cfg *Config) { cfg.Addr = addr })
	testwait.Until(t, "it returns", at(home))
	l.set(true, false)
	testwait.Until(t, "it leaves the relay that is cut off", at(other))
}

func TestLag(t *testing.T) {
	const limit = 10 * time.Second
	sub := &subscription{id: "g"}
	var l lag
	for _, step := range []struct {
		second           int64
		served, upstream uint64
		sourceBehind     bool
		behind           bool
	}{
		{second: 0, served: 1, upstream: 2},
		{second: 9, served: 2, upstream: 5},
		{second: 18, served: 5, upstream: 9}, // always late, but never for long
		{second: 27, served: 6, upstream: 12},
		{second: 28, served: 8, upstream: 13, behind: true}, // it advances too slowly
		{second: 29, served: 13, upstream: 13, sourceBehind: true},
		{second: 39, served: 13, upstream: 13, sourceBehind: true, behind: true},
		{second: 40, served: 13, upstream: 13},
	} {
		sub.served.Store(&wire.Version{Epoch: 1, Revision: step.served})
		newer := map[*subscription]wire.Version{}
		if step.upstream > step.served {
			newer[sub] = wire.NewVersion(1, step.upstream)
		}
		l = l.next(time.Unix(step.second, 0), newer, step.sourceBehind)
		if err := l.exceeds(limit); (err != nil) != step.behind {
			t.Errorf("%+v: %v", step, err)
		}
	}
}

func TestRelay_AgentLeavesAStaleSourceBehindALoadBalancer(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	var revisions stall
	stuck := newRelay(t, "stuck", []string{c.addr()}, revisions.of("DeltaAggregatedResources"), func(cfg *Config) { cfg.RebalanceAfter = 2 * time.Second })
	balancer := newLink(t, stuck.addr())
	agent := newRelay(t, "agent", []string{balancer.addr()}, func(cfg *Config) { cfg.Agent = true })
	p := newPlane(t, "agent", "edge", []string{agent.addr()})
	testwait.Until(t, "it is served", p.at(1))
	balancer.mu.Lock()
	balancer.target = c.addr() // for new connections only
	balancer.mu.Unlock()

	revisions.Store(true)
	rev := c.service("edge", "s", 81)
	testwait.Until(t, "the change arrives, and the agent reports to the server", func() bool {
		stuck.groups.published.requireWhole() // makes it report now
		return p.at(rev)() && len(agent.control.Route().GetRelays()) == 1 && !agent.control.Route().GetCutOff()
	})
}
