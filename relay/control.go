package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/endpoints"
	"github.com/musterhq/muster/internal/quiet"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/slowlink"
	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// retryMin and retryMax bound the jittered wait before the relay tries the next server.
	retryMin = 200 * time.Millisecond
	retryMax = 10 * time.Second
	// answerTimeout bounds the wait for a server's first response.
	answerTimeout = 15 * time.Second
	// genericRetry is the longest wait before an upstream that is not muster is asked again: it may
	// have been a load balancer that did not know its backends yet.
	genericRetry = time.Minute
	// stayMin is how long a relay stays with an upstream that is cut off before it tries another
	// one; the time doubles up to stayMax. At intervals of stayMin the relay also checks whether its
	// groups are at another server than the control stream. Both are multiples of the shortest
	// back-off, 200 ms.
	stayMin = 25
	stayMax = 300
)

// Why the relay ends a control stream.
var (
	errMoved       = errors.New("the groups are at another server")
	errCutOff      = errors.New("the upstream relay is cut off from the servers")
	errUnconfirmed = errors.New("the upstream no longer confirms reports")
	errSilent      = fmt.Errorf("the upstream did not respond within %s", answerTimeout)
)

// control holds the control stream, on which the upstream lists the groups and the relay reports its
// data planes.
type control struct {
	cfg      *Config
	upstream *dataplane.Upstream
	groups   *subscriptions
	reports  reporter
	log      *slog.Logger
	// watchTraffic gets the watches that the upstream begins or renews.
	watchTraffic func([]*musterv1.TrafficWatch)

	// instance tells this process from other relays with its id.
	instance uint64
	// route is the upstream's own route to a server; nil while there is no stream.
	route atomic.Pointer[musterv1.RelayRoute]
	// lag is nil before the first confirmation of a report.
	lag atomic.Pointer[lag]
	// server is the upstream that answered last.
	server atomic.Pointer[string]
	// revoked is all that any upstream has revoked.
	revoked     atomic.Pointer[revoked.List]
	revokedFile *disk.Files

	// Only the goroutine of run uses these.

	failed   quiet.Log
	servers  []string
	next     uint32 // index of the server to try next, modulo their number
	failures int    // in a row
	cutOff   string // the upstream that the relay left because it is cut off
	unit     time.Duration
	stay     time.Duration // how long to stay with an upstream that is cut off
}

// Route returns the route to a server by way of this relay.
func (c *control) Route() *musterv1.RelayRoute {
	route := c.route.Load()
	if route == nil && c.groups.isGeneric() && c.groups.server() != "" {
		route = &musterv1.RelayRoute{} // ends at the generic upstream
	}
	if route == nil || route.GetCutOff() {
		// The relays on a route that leads nowhere are left out: between two relays that follow each
		// other it would grow for ever.
		return &musterv1.RelayRoute{CutOff: true, Relays: []string{c.cfg.ID}, Instances: []uint64{c.instance}}
	}
	return &musterv1.RelayRoute{Relays: append([]string{c.cfg.ID}, route.GetRelays()...), Instances: append([]uint64{c.instance}, route.GetInstances()...)}
}

// run holds a control stream to one of the servers until ctx ends.
func (c *control) run(ctx context.Context) error {
	c.unit = cmp.Or(c.cfg.Upstreaming.BackoffMin, retryMin)
	c.stay = stayMin * c.unit
	h := fnv.New32a()
	_, _ = h.Write([]byte(c.cfg.ID)) // never fails
	c.next = h.Sum32()
	notMuster := map[string]bool{} // the upstreams, as configured, that say so
	for ctx.Err() == nil {
		fingerprint := c.upstream.Fingerprint(ctx)
		c.servers = c.upstream.Addresses(ctx)
		// The groups have a connection already.
		server := c.groups.server()
		if server == "" || c.failures > 0 || c.cutOff != "" {
			server = c.servers[c.next%uint32(len(c.servers))]
		}
		answered, err := c.connect(ctx, server)
		if ctx.Err() != nil {
			return nil
		}
		if answered {
			c.failures = 0
			c.failed.Reset()
			clear(notMuster)
		} else {
			c.failures++
			c.next++
		}
		wait := min(retryMin<<min(c.failures, 10), retryMax)
		target := endpoints.Endpoint(server).Target()
		switch {
		case errors.Is(err, errMoved):
			continue
		case errors.Is(err, errCutOff), errors.Is(err, errUnconfirmed):
			c.log.Warn("the upstream relay is cut off from the servers; trying another one", "server", server, "reason", err)
			c.cutOff, c.next = server, uint32(slices.Index(c.servers, server)+1)
			continue
		case status.Code(err) == codes.Unimplemented:
			notMuster[target] = true
		case status.Code(err) == codes.Aborted:
			c.log.Error("another relay with the same id is connected to the upstream; give each relay its own id", "server", server, "error", err)
			wait = retryMax
		default:
			if target == server { // of a name's addresses one answer suffices: others may be unreachable
				clear(notMuster)
			}
			c.failed.Warn(c.log, "cannot list groups upstream, retrying", "server", server, "error", err)
			c.groups.listFailed(err, c.failures >= len(c.servers))
		}
		if len(notMuster) >= len(c.upstream.Servers()) {
			c.groups.denied()
			wait = min(retryMin<<min(c.failures, 10), genericRetry)
		}
		for wait = wait/2 + rand.N(wait/2); wait > 0 && sleep.For(ctx, min(wait, time.Second)); wait -= time.Second {
			if c.upstream.Fingerprint(ctx) != fingerprint {
				c.failures = 0
				break
			}
		}
	}
	return nil
}

// connect holds one control stream until it fails or the relay leaves the server. answered reports
// whether the server sent anything.
func (c *control) connect(ctx context.Context, server string) (answered bool, err error) {
	conn, release, err := c.upstream.Use(server)
	if err != nil {
		return false, err
	}
	defer func() { release(!answered && status.Code(err) == codes.Unavailable) }()
	ctx, cancel := context.WithCancelCause(ctx)
	responses := make(chan *musterv1.AttendResponse)
	ended := make(chan error, 1)
	received := make(chan struct{})
	close(received) // until there is a receiver
	defer func() {
		if !answered && errors.Is(context.Cause(ctx), errSilent) {
			err = errSilent // in place of the cancellation
		}
		if errors.Is(context.Cause(ctx), errUnconfirmed) {
			err = errUnconfirmed
		}
		cancel(nil)
		<-received
	}()

	busy := func() time.Time { return c.upstream.BusyAt(server) }
	giveUp := slowlink.AfterFunc(answerTimeout, busy, func() { cancel(errSilent) })
	defer giveUp.Stop()
	confirmTimeout := 5 * cmp.Or(c.cfg.Upstreaming.FirstResponse, answerTimeout) // a report has up to 1 MiB
	unconfirmed := slowlink.AfterFunc(confirmTimeout, busy, func() { cancel(errUnconfirmed) })
	defer unconfirmed.Stop()
	stream, err := musterv1.NewRelayServiceClient(conn).Attend(ctx)
	if err != nil {
		return false, err
	}
	received = make(chan struct{})
	go func() {
		defer close(received)
		ended <- receiveAll(ctx, stream, responses)
	}()
	hello := &musterv1.RelayHello{Relay: c.cfg.ID, Version: c.cfg.Version, Groups: c.cfg.Groups, Labels: c.cfg.Labels, Agent: c.cfg.Agent}
	if err := stream.Send(&musterv1.AttendRequest{Request: &musterv1.AttendRequest_Hello{Hello: hello}}); err != nil {
		return false, endOf(ctx, err, ended)
	}
	c.reports.begin()
	defer c.route.Store(nil)
	tick := time.NewTicker(reportUrgent)
	defer tick.Stop()
	checked, cutOffSince := time.Now(), time.Now()
	for {
		select {
		case err := <-ended:
			return answered, err
		case resp := <-responses:
			c.receive(server, resp)
			if !answered {
				answered = true
				giveUp.Stop()
				c.upstream.Heard(server)
				c.log.Info("control stream open", "server", server)
			}
			if resp.GetReceived() != 0 {
				unconfirmed.Stop()
			}
			c.reports.answered(resp)
		case now := <-tick.C:
			if !c.route.Load().GetCutOff() {
				cutOffSince = now
			} else if now.Sub(cutOffSince) >= c.stay {
				cutOffSince, c.servers = now, c.upstream.Addresses(ctx)
				if len(c.servers) > 1 || c.servers[0] != server {
					c.stay = min(2*c.stay, stayMax*c.unit)
					return answered, errCutOff
				}
			}
			if answered && now.Sub(checked) >= stayMin*c.unit {
				checked = now
				if at := c.groups.server(); c.cutOff == "" && at != "" && at != server {
					return answered, errMoved
				}
			}
		}
		if report := c.reports.due(answered, time.Now()); report != nil {
			unconfirmed.Restart()
			if err := stream.Send(&musterv1.AttendRequest{Request: &musterv1.AttendRequest_Report{Report: report}}); err != nil {
				return answered, endOf(ctx, err, ended)
			}
		}
	}
}

// receive applies what the upstream says about its route to a server, revocations, groups and watches.
func (c *control) receive(server string, resp *musterv1.AttendResponse) {
	c.server.Store(&server)
	c.revoke(resp.GetRevocations())
	route := c.route.Load()
	if route == nil || resp.GetRoute() != nil {
		loop := leadsThrough(resp.GetRoute(), c.cfg.ID, c.instance)
		route = &musterv1.RelayRoute{
			// A route through this relay leads to no server.
			CutOff: resp.GetRoute().GetCutOff() || loop,
			Relays: resp.GetRoute().GetRelays(), Instances: resp.GetRoute().GetInstances(),
			Behind: resp.GetRoute().GetBehind() && !loop,
		}
		c.route.Store(route)
	}
	if !route.GetCutOff() {
		c.stay = stayMin * c.unit
		if at := c.groups.server(); c.cutOff != "" && at != "" && at != server {
			c.upstream.Leave(at) // the groups follow the control stream
		}
		c.cutOff = ""
		c.watchTraffic(resp.GetTrafficWatches()) // relays that follow each other must not keep a watch alive
	}
	if resp.GetReceived() != 0 && !c.reports.brief {
		c.noteLag(resp.GetNewer(), route.GetBehind())
	}
	if resp.GetGroups() != nil {
		c.groups.notePending(resp.GetGroups().GetPending())
		c.groups.list(resp.GetGroups().GetGroups(), !route.GetCutOff())
	}
}

func receiveAll(ctx context.Context, stream grpc.BidiStreamingClient[musterv1.AttendRequest, musterv1.AttendResponse], to chan<- *musterv1.AttendResponse) error {
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		select {
		case to <- resp:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// endOf returns why the stream ended when a Send says only that it did.
func endOf(ctx context.Context, err error, ended <-chan error) error {
	if !errors.Is(err, io.EOF) {
		return err
	}
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
