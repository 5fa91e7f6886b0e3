package relayapi

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/slowlink"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/grouplist"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// Groups lists the groups that relays may follow.
type Groups interface {
	// Groups returns all groups, or why they are not known yet. The error FAILED_PRECONDITION means
	// that relays can follow none, and ends their streams.
	Groups() ([]*musterv1.RelayedGroup, error)
	// Watch returns a channel that receives a value after each change of Groups, and a function that
	// ends the watch.
	Watch() (<-chan struct{}, func())
}

// Polled is implemented by Groups that also have changes which Watch does not announce.
type Polled interface {
	// Changes returns a number that rises after each such change. It is called often.
	Changes() uint64
}

// pendingGroups is implemented by Groups that know groups which have taken the id of a deleted one and are
// not served yet. Groups omits those.
type pendingGroups interface {
	Pending() []*musterv1.RelayedGroup
}

// Config configures a Service. All fields except Revoked, Served, ReceivedAt, TrafficWatches and Logger are required.
type Config struct {
	// Authorize checks that the peer is the relay, and returns what the relay may do.
	Authorize func(ctx context.Context, relay string) (auth.RelayScope, error)
	Groups    Groups
	Fleet     *fleet.Registry
	// Route returns the route to a server that receives changes.
	Route func() *musterv1.RelayRoute
	// Revoked returns whose certificates are revoked.
	Revoked func() *revoked.List
	// Served returns the version of a group that is served here.
	Served func(group string) wire.Version
	// ReceivedAt returns when data last arrived on a call's connection at the rate that extends timeouts.
	ReceivedAt func(context.Context) time.Time
	// TrafficWatches returns the watches by group. It is called often, and the map is never changed.
	TrafficWatches func() map[string]*musterv1.TrafficWatch
	Logger         *slog.Logger
}

// Limits of what a relay can ask for.
const (
	helloTimeout = 10 * time.Second
	maxNamed     = 10_000
	maxLabels    = 64
	maxRelayID   = 256
)

// Service implements muster.v1.RelayService.
type Service struct {
	musterv1.UnimplementedRelayServiceServer
	cfg      Config
	feed     newsFeed
	tooOld   *oldRelays
	draining context.Context
	drain    context.CancelFunc
}

// New returns a Service. It starts no goroutine.
func New(cfg Config) *Service {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.ReceivedAt == nil {
		cfg.ReceivedAt = func(context.Context) time.Time { return time.Time{} }
	}
	s := &Service{cfg: cfg, tooOld: newOldRelays()}
	s.feed.cfg = &s.cfg
	s.draining, s.drain = context.WithCancel(context.Background())
	return s
}

// Register adds the service to a gRPC server.
func (s *Service) Register(r grpc.ServiceRegistrar) { musterv1.RegisterRelayServiceServer(r, s) }

// Drain ends every stream, and new ones at once, so that relays connect elsewhere.
func (s *Service) Drain() { s.drain() }

var errStopping = status.Error(codes.Unavailable, "this server is shutting down")

// Attend implements RelayService. It is the control stream of a relay.
func (s *Service) Attend(stream grpc.BidiStreamingServer[musterv1.AttendRequest, musterv1.AttendResponse]) error {
	requests := make(chan *musterv1.AttendRequest)
	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	// The goroutine ends with the stream's context, which ends when this handler returns.
	go func() { ended <- receive(ctx, stream, requests) }()

	c := &control{Service: s, stream: stream, news: &news{}, named: map[string]bool{}}
	late, expire := context.WithCancel(context.Background())
	defer expire()
	hello := slowlink.AfterFunc(helloTimeout, func() time.Time { return s.cfg.ReceivedAt(ctx) }, expire)
	defer hello.Stop()
	select {
	case <-s.draining.Done():
		return errStopping
	case <-late.Done():
		return status.Error(codes.DeadlineExceeded, "no hello came on the new stream")
	case err := <-ended:
		return err
	case req := <-requests:
		hello.Stop()
		if err := c.begin(req.GetHello()); err != nil {
			return err
		}
	}
	defer c.end()
	return c.run(requests, ended)
}

func receive(ctx context.Context, stream grpc.BidiStreamingServer[musterv1.AttendRequest, musterv1.AttendResponse], to chan<- *musterv1.AttendRequest) error {
	for {
		req, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		select {
		case to <- req:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// control is the control stream of one relay.
type control struct {
	*Service
	stream grpc.BidiStreamingServer[musterv1.AttendRequest, musterv1.AttendResponse]
	hello  *musterv1.RelayHello
	scope  auth.RelayScope
	number uint64 // of the stream, at the fleet
	// replaced is closed when another relay with the same id and scope connects.
	replaced <-chan struct{}

	news *news // that the fields below follow
	// groups has those of news.offer that the relay wants and may follow.
	groups grouplist.Offer
	// named has the ids of the groups that the relay's certificate allows by a name that they have, or once had.
	named    map[string]bool
	reported map[string]wire.Version    // by group, in the last whole report
	newer    []*musterv1.RelayedVersion // than those of the last report, until they are sent
	unknown  []*musterv1.DataPlaneSet   // members of the last report's batches, until they are sent

	// As last sent.
	sentGroups *grouplist.Offer
	waited     []string
	route      *musterv1.RelayRoute
	revoked    *revoked.List
	watches    map[string]*musterv1.TrafficWatch // those of all groups
}

func (c *control) begin(hello *musterv1.RelayHello) (err error) {
	switch {
	case hello == nil:
		return status.Error(codes.InvalidArgument, "the first request of the stream must be a hello")
	case hello.GetRelay() == "" || len(hello.GetRelay()) > maxRelayID:
		return status.Errorf(codes.InvalidArgument, "a relay's id has 1 to %d characters", maxRelayID)
	case len(hello.GetGroups()) > maxNamed || len(hello.GetLabels()) > maxLabels:
		return status.Errorf(codes.InvalidArgument, "more than %d groups or %d labels", maxNamed, maxLabels)
	}
	if c.scope, err = c.cfg.Authorize(c.stream.Context(), hello.GetRelay()); err != nil {
		return err
	}
	if err := c.tooOld.refusal(hello); err != nil {
		return err
	}
	state := &musterv1.RelayState{Id: hello.GetRelay(), Version: hello.GetVersion(), Agent: c.scope.IsAgent(), Scope: c.scope.Groups()}
	if p, ok := peer.FromContext(c.stream.Context()); ok {
		state.Address, state.Certificate = p.Addr.String(), fleet.Presented(xds.ClientCertificate(p.AuthInfo), time.Now())
	}
	if state.GetCertificate() == nil && hello.GetAgent() && len(hello.GetGroups()) == 1 {
		state.Agent, state.Scope = true, xds.Printable(hello.GetGroups()[0], maxRelayID) // without TLS it says who it is
	}
	c.hello = hello
	c.number, c.replaced = c.cfg.Fleet.RelayConnected(state)
	c.cfg.Logger.Info("relay connected", "relay", hello.GetRelay(), "scope", state.GetScope(), "address", state.GetAddress(), "version", hello.GetVersion())
	return nil
}

func (c *control) end() {
	c.cfg.Fleet.RelayLeft(c.hello.GetRelay(), c.number)
	c.cfg.Logger.Info("relay disconnected", "relay", c.hello.GetRelay())
}

func (c *control) run(requests <-chan *musterv1.AttendRequest, ended <-chan error) error {
	defer c.feed.join()()
	c.follow(c.feed.check())
	if err := c.send(0); err != nil {
		return err
	}
	for {
		received := uint64(0)
		select {
		case <-c.draining.Done():
			return errStopping
		case <-c.replaced:
			c.cfg.Logger.Warn("a relay reconnected, or another relay connected with its id", "relay", c.hello.GetRelay())
			return status.Errorf(codes.Aborted, "another relay with the id %q has come: each needs an id of its own", c.hello.GetRelay())
		case err := <-ended:
			return err
		case req := <-requests:
			report := req.GetReport()
			if report == nil {
				return status.Error(codes.InvalidArgument, "a request that is neither a first hello nor a report")
			}
			if err := c.tooOld.check(c.hello, report); err != nil {
				c.cfg.Logger.Warn("relay refused", "relay", c.hello.GetRelay(), "reason", status.Convert(err).Message())
				return err
			}
			// Check the report against the groups of this moment: since the relay got the list, a
			// group may have been deleted or replaced.
			c.follow(c.feed.check())
			c.unknown = c.cfg.Fleet.MergeRelayReport(c.number, report, func(group, node string) bool {
				return c.allowed(group) && (node == "" || c.scope.AllowsNode(node))
			})
			received, c.newer = report.GetNumber(), c.newerThan(report)
		case <-c.news.outdated:
			c.follow(c.feed.last())
		}
		if err := c.send(received); err != nil {
			return err
		}
	}
}

// follow finds out which groups the relay may follow now. It visits only the groups that have changed.
func (c *control) follow(n *news) {
	for id, g := range n.offer.Served.Changes(c.news.offer.Served) {
		allowed := g != nil && c.scope.AllowsGroup(id)
		if g == nil {
			delete(c.named, id)
		} else if !allowed && c.scope.AllowsGroup(g.GetName()) {
			c.named[id], allowed = true, true
		}
		if !allowed || !Wanted(g, c.hello.GetGroups(), c.hello.GetLabels()) {
			g = nil
		}
		c.groups.Served = c.groups.Served.With(id, g)
	}
	for id, g := range n.offer.Pending.Changes(c.news.offer.Pending) {
		if c.scope.AllowsGroup(id) { // whatever the relay selects, it may have the deleted group
			c.groups.Pending = c.groups.Pending.With(id, g)
		}
	}
	c.news = n
}

// allowed reports whether the relay may report on a group. It keeps following a group after the selector, or the name in
// its certificate, no longer matches.
func (c *control) allowed(id string) bool {
	return c.named[id] || c.scope.AllowsGroup(id) && c.news.offer.Served.Get(id) != nil
}

// newerThan returns the versions served here of the groups for which a whole report has an older one.
func (c *control) newerThan(report *musterv1.RelayReport) (newer []*musterv1.RelayedVersion) {
	if report.GetBrief() || len(report.GetRelays()) == 0 {
		return nil
	}
	own := report.GetRelays()[0].GetGroups() // the sender is first
	c.reported = make(map[string]wire.Version, len(own))
	for _, v := range own {
		c.reported[v.GetGroup()] = wire.NewVersion(v.GetEpoch(), v.GetRevision())
	}
	if c.cfg.Served == nil {
		return nil
	}
	for _, g := range c.groups.Served.All() {
		if v := c.cfg.Served(g.GetId()); c.reported[g.GetId()].Less(v) {
			newer = append(newer, &musterv1.RelayedVersion{Group: g.GetId(), Epoch: v.Epoch, Revision: v.Revision})
		}
	}
	return newer
}

// send sends what the relay does not have yet.
func (c *control) send(received uint64) error {
	if c.news.refusal != nil {
		return c.news.refusal
	}
	resp := &musterv1.AttendResponse{Received: received}
	announceReportForms(resp)
	resp.UrgentGroups = c.waitedFor()
	resp.Urgent = len(resp.UrgentGroups) > 0
	resp.Unknown, c.unknown = c.unknown, nil
	resp.Newer, c.newer = c.newer, nil
	if !proto.Equal(c.news.route, c.route) {
		resp.Route, c.route = c.news.route, c.news.route
		c.sentGroups = nil // the route decides whether the list counts as complete
	}
	if c.news.known && (c.sentGroups == nil || *c.sentGroups != c.groups) {
		resp.Groups, c.sentGroups = &musterv1.RelayedGroups{Groups: c.groups.Served.All(), Pending: c.groups.Pending.All()}, new(c.groups)
	}
	resp.Revocations = c.revocations(resp.Groups != nil)
	resp.TrafficWatches = c.renewedWatches()
	if resp.Groups == nil && resp.Route == nil && resp.Revocations == nil && resp.TrafficWatches == nil && received == 0 &&
		slices.Equal(resp.UrgentGroups, c.waited) {
		return nil
	}
	c.waited = resp.UrgentGroups
	return c.stream.Send(resp)
}

// waitedFor returns the groups in which somebody may wait for the relay's data planes.
func (c *control) waitedFor() (groups []string) {
	for _, id := range c.news.waited {
		if _, serves := c.reported[id]; serves && c.allowed(id) || c.groups.Served.Get(id) != nil {
			groups = append(groups, id)
		}
	}
	return groups
}

// renewedWatches returns the watches of the relay's groups that it has not been sent. An agent gets them only if
// its data plane is in the sample.
func (c *control) renewedWatches() (out []*musterv1.TrafficWatch) {
	if !c.news.known {
		return nil
	}
	sent := c.watches
	c.watches = c.news.watches
	for id, w := range c.watches {
		if w != sent[id] && c.groups.Served.Get(id) != nil && (!c.hello.GetAgent() || traffic.InSample(w, wire.Draw(c.hello.GetRelay()))) {
			out = append(out, w)
		}
	}
	return out
}

// revocations returns those of whoever could connect to the relay, if they or its groups have changed.
func (c *control) revocations(newGroups bool) (out []*musterv1.Revocation) {
	if c.news.revoked == c.revoked && !newGroups {
		return nil
	}
	c.revoked = c.news.revoked
	for _, r := range c.revoked.All() {
		ofRelay := r.GetGroup() == "" && r.GetRole() == musterv1.JoinRole_JOIN_ROLE_RELAY
		if (ofRelay || c.allowed(r.GetGroup())) && c.scope.AllowsNode(r.GetId()) {
			out = append(out, &musterv1.Revocation{Role: r.GetRole(), Group: r.GetGroup(), Id: r.GetId(), At: r.GetAt(), Since: r.GetSince()})
		}
	}
	return out
}

// Wanted reports whether a relay selects a group: one of names, which are ids or names of groups (none
// selects all), with all the labels.
func Wanted(g *musterv1.RelayedGroup, names []string, labels map[string]string) bool {
	if len(names) > 0 && !slices.Contains(names, g.GetId()) && !slices.Contains(names, g.GetName()) {
		return false
	}
	for k, v := range labels {
		if had, ok := g.GetLabels()[k]; !ok || had != v {
			return false
		}
	}
	return true
}
