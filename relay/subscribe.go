package relay

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// subscription follows one group at the upstream and serves it.
type subscription struct {
	id     string
	client *dataplane.Client
	// stop ends the subscription. It publishes nothing after stop has returned, and done is
	// closed when its client has ended.
	stop func()
	done chan struct{}
	// cacheLoaded is set when the client has applied the group's files on disk, or found none that it can use.
	cacheLoaded atomic.Bool
	// served is the version that data planes get; nil before the first.
	served atomic.Pointer[wire.Version]
	// servedGroup is the GroupCreated of that version.
	servedGroup atomic.Pointer[time.Time]

	// deleted: an upstream has said so of the unlisted group, so the relay does not ask for it. refusedAt is since
	// when the upstreams refuse it otherwise; nil if they do not. Both are written with subscriptions.mu held.
	deleted   atomic.Bool
	refusedAt atomic.Pointer[time.Time]
	// sawRefusal and sawDeletion are the answers since noteRefusals last looked.
	sawRefusal, sawDeletion atomic.Bool

	// These are guarded by subscriptions.mu.

	group  *musterv1.RelayedGroup
	listed bool // by the upstream
	// unused is for how long the group has been neither listed nor used, while the relay had a route.
	unused time.Duration
	// replaced: the upstream does not list the group any more, and another group has its id or name.
	replaced bool
	// newest is when the group was created that the upstream last named by this id, listed or pending.
	newest time.Time
	// grpc follows the resources for gRPC's own xDS clients, which are a separate set; nil before
	// the group has such clients.
	grpc *subscription
}

// publisher receives the snapshots of a group, in the order of their versions.
type publisher interface {
	publish(s *snapshot.Snapshot)
}

// protocol is how a subscription speaks with the upstream: musterProtocol or genericProtocol.
type protocol interface {
	// configure completes the configuration of a group's client, which publishes what it receives
	// to out until stop has returned.
	configure(cfg *dataplane.Config, out publisher, log *slog.Logger) (stop func(), err error)
}

// subscriber opens subscriptions and publishes what they receive.
type subscriber struct {
	cfg      *Config
	upstream *dataplane.Upstream
	hub      *xds.Hub
	grpcHub  *xds.Hub // for gRPC's own xDS clients
	fleet    *fleet.Registry
	metrics  *metrics
	disk     *disk.Disk
	// run starts a part of the relay, which ends with its context.
	run       func(func(ctx context.Context) error)
	published unreported
	secrets   *secretWatch // nil without Config.OnSecret
}

// subscribe follows a group. With main, its other subscription, it follows the resources for gRPC's own clients.
// late says that the relay is past its start.
func (s *subscriber) subscribe(g *musterv1.RelayedGroup, p protocol, main *subscription, late bool) (*subscription, error) {
	grpc := main != nil
	id, hub, label := g.GetId(), s.hub, labelOf(g.GetId(), grpc)
	if grpc {
		hub = s.grpcHub
	}
	hub.Expect(id)
	sub := &subscription{id: id, group: g, done: make(chan struct{})}
	cfg := dataplane.Config{
		Upstream: s.upstream, Group: id, NodeID: s.cfg.ID, UserAgentVersion: s.cfg.Version,
		CacheKey: s.cfg.CacheKey, WriteAhead: true, Disk: s.disk, Impatient: late,
		Paused: func() bool { return cmp.Or(main, sub).requestsPaused(s.cfg.releaseAfter) },
		Logger: s.cfg.Logger, Timing: s.cfg.Upstreaming, Hooks: s.metrics.hooks(label),
	}
	cfg.Hooks.CacheLoaded = func() { sub.cacheLoaded.Store(true) }
	unreachable := cfg.Hooks.Unreachable
	cfg.Hooks.Unreachable = func(server string, err error) {
		sub.answered(err)
		if unreachable != nil {
			unreachable(server, err)
		}
	}
	silence, err := p.configure(&cfg, publication{s, sub, grpc}, s.cfg.Logger.With("carries", label))
	if err != nil {
		return nil, err
	}
	if sub.client, err = dataplane.New(cfg); err != nil {
		return nil, err
	}
	own, cancel := context.WithCancel(context.Background())
	sub.stop = func() { silence(); cancel() }
	s.run(func(ctx context.Context) error {
		defer close(sub.done)
		defer silence()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(own, cancel)()
		if err := sub.client.Run(ctx); err != nil {
			return fmt.Errorf("group %s: %w", label, err)
		}
		return nil
	})
	return sub, nil
}

// labelOf names a subscription in logs and metrics.
func labelOf(id string, grpc bool) string {
	if grpc {
		return id + "/grpc"
	}
	return id
}

// publication publishes the snapshots of one subscription.
type publication struct {
	*subscriber
	sub  *subscription
	grpc bool
}

func (p publication) publish(s *snapshot.Snapshot) {
	v := s.Version()
	if p.grpc {
		p.grpcHub.Publish(s)
		p.sub.servedGroup.Store(new(s.GroupCreated()))
		p.sub.served.Store(&v)
		return
	}
	if p.secrets != nil {
		p.secrets.update(s.For(p.cfg.ID)) // an agent has the id of its Envoy
	}
	// The fleet goes first: it must know a version before data planes acknowledge it.
	p.fleet.Published(s.Group(), v)
	p.hub.Publish(s)
	p.sub.servedGroup.Store(new(s.GroupCreated()))
	p.published.add(s.Group(), v, p.sub.served.Swap(&v) == nil)
	p.metrics.served(s.Group(), v)
}
