package dataplane

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/wire"
)

type rpcStatus = rpcstatus.Status

const codeInvalidArgument = int32(codes.InvalidArgument)

type streamResult struct {
	err         error
	lasted      time.Duration // since the first response; 0 if there was none
	missingType string        // over which the server may have ended the stream
	fromStore   *State        // the stream ended in favour of this state
	moveTo      string        // the stream ended in favour of this server
}

type adsStream = discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesClient

// openStream is an open stream.
type openStream struct {
	adsStream
	conn  *sharedConn
	tasks *sync.WaitGroup // they end with the stream
}

// stream holds one ADS stream to a server until it fails or ctx ends.
func (c *Client) stream(ctx context.Context, server string, fresh, byName bool) (r streamResult) {
	conn, err := c.upstream.acquire(server)
	if err != nil {
		return streamResult{err: err}
	}
	bad := true
	run, call := ctx, newCall(ctx)
	ctx, stop := context.WithCancel(ctx)
	cancel := func() { stop(); call.end() }
	var tasks sync.WaitGroup
	end := func() {
		cancel()
		tasks.Wait()
		c.upstream.release(conn, bad)
	}
	defer func() {
		if r.moveTo == "" {
			end()
			return
		}
		c.parts.Go(func() {
			sleep.For(ctx, handOver)
			end()
		})
	}()

	ads, kept, err := c.open(run, call, cancel, discoveryv3.NewAggregatedDiscoveryServiceClient(conn), &tasks)
	if kept != nil || err != nil {
		return streamResult{err: err, fromStore: kept}
	}

	responses := make(chan received)
	call.opened.Store(true)
	tasks.Go(func() { receiveAll(call.ctx, ads, responses) })
	c.startReports(ctx, &tasks, conn, server)
	s := newSession(c.currentConfig(time.Now()), c.State(), c.floor, fresh)
	s.byName, s.certificate = byName, c.certificate()
	r = c.converse(ctx, openStream{ads, conn, &tasks}, responses, s, server)
	if errors.Is(context.Cause(run), context.Canceled) { // not after a failure
		call.sayGoodbye(ads, responses)
	}
	if r.lasted > 0 {
		c.disconnected(server, r.err)
	}
	// After an error of the server itself the connection is still good.
	bad = r.lasted == 0 && status.Code(r.err) == codes.Unavailable
	return r
}

// open opens a stream within Timing.Connect, unless the fallback store is faster.
func (c *Client) open(run context.Context, call *call, cancel context.CancelFunc, at discoveryv3.AggregatedDiscoveryServiceClient, opening *sync.WaitGroup) (adsStream, *State, error) {
	type opened struct {
		ads adsStream
		err error
	}
	result := make(chan opened, 1)
	giveUp := time.AfterFunc(c.cfg.Timing.Connect, cancel)
	opening.Go(func() {
		ads, err := at.DeltaAggregatedResources(call.ctx)
		result <- opened{ads, err}
	})
	for {
		select {
		case o := <-result:
			if !giveUp.Stop() { // o.err only says that it was cancelled
				o.err = fmt.Errorf("no connection within %s: %w", c.cfg.Timing.Connect, context.DeadlineExceeded)
			}
			return o.ads, nil, c.upstream.explain(o.err)
		case <-c.saveDue():
			c.saveAgain()
		case s := <-c.suspensions:
			if !c.suspend(run, s) {
				giveUp.Stop()
				return nil, nil, run.Err()
			}
		case kept := <-c.searchResult():
			c.searchDone()
			if kept != nil {
				giveUp.Stop()
				cancel()
				return nil, kept, nil
			}
		}
	}
}

type received struct {
	resp *discoveryv3.DeltaDiscoveryResponse
	err  error
}

// receiveAll passes responses on until the stream ends.
func receiveAll(ctx context.Context, ads adsStream, to chan<- received) {
	for {
		resp, err := ads.Recv()
		select {
		case to <- received{resp, err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// converse runs the session on an open stream.
func (c *Client) converse(ctx context.Context, w openStream, responses <-chan received, s *session, server string) (r streamResult) {
	answered := map[string]bool{}
	requests := s.requests()
	defer func() { r.missingType = missingType(requests, answered, r.err) }()
	if len(requests) > 0 {
		held := s.floor.Max(wire.NewVersion(s.applied.Epoch(), s.applied.Revision()))
		if c.regrouping {
			held = version{}
		}
		requests[0].Node = c.nodeAt(held)
	}
	p := newProgress(&w.conn.traffic.both) // with the requests, which may still be on their way when send returns
	if r.fromStore, r.err = c.send(w, requests...); r.fromStore != nil || r.err != nil {
		r.err = streamError(ctx, r.err, responses, answered)
		return r
	}
	var first time.Time
	defer func() {
		if !first.IsZero() {
			r.lasted = max(time.Since(first), 1)
		}
	}()
	wait := s.wait()
	silence := time.NewTimer(wait)
	defer silence.Stop()
	var better chan string // nil until the search begins
	for {
		if better == nil && s.mode == wholeRevisions && c.cfg.Timing.Rebalance > 0 {
			found, moves := make(chan string, 1), c.moves
			w.tasks.Go(func() {
				if to := c.seekBetter(ctx, server, moves); to != "" {
					found <- to
				}
			})
			better = found
		}
		move := better
		if !s.idle() {
			move = nil // not in the middle of a revision
		}
		var next step
		select {
		case r.moveTo = <-move:
			r.err = errMoving
			return r
		case <-ctx.Done():
			r.err = ctx.Err()
			return r
		case <-c.saveDue():
			c.saveAgain()
			continue
		case asked := <-c.suspensions:
			if c.suspend(ctx, asked) {
				continue
			}
			r.err = ctx.Err()
			return r
		case <-silence.C:
			if s.expectsResponse() && p.enough(wait) {
				silence.Reset(wait) // a message is on its way
				continue
			}
			next = s.timedOut()
		case kept := <-c.searchResult():
			c.searchDone()
			if kept == nil {
				continue
			}
			r.fromStore = kept
			return r
		case in := <-responses:
			if in.err != nil {
				r.err = in.err
				return r
			}
			if in.resp.GetTypeUrl() == wire.TrafficNoticeType && c.cfg.TrafficWatched != nil {
				c.cfg.TrafficWatched()
				continue
			}
			if first.IsZero() {
				c.stopSearch()
				first = time.Now()
				c.connected(server)
			}
			answered[in.resp.GetTypeUrl()] = true
			c.cfg.Hooks.received(Received{
				TypeURL: in.resp.GetTypeUrl(), Resources: len(in.resp.GetResources()),
				Removed: len(in.resp.GetRemovedResources()), Bytes: proto.Size(in.resp),
			})
			next = s.receive(in.resp)
		}
		if next.leave != nil {
			r.err = next.leave
			return r
		}
		acks := next.acknowledge
		wait = next.wait
		if next.apply {
			acks = append(c.applyReceived(ctx, s), acks...)
			wait = s.wait()
			if s.recovered {
				r.err = errRecovered
				return r
			}
		}
		if r.err = c.acknowledge(w, acks); r.err != nil {
			r.err = streamError(ctx, r.err, responses, answered)
			return r
		}
		if s.notMuster() && c.upstream.calmDown(w.conn) {
			r.err = errPinged
			return r
		}
		p.reset()
		silence.Stop()
		if wait > 0 {
			silence.Reset(wait)
		}
	}
}

// applyReceived applies the update of a session.
func (c *Client) applyReceived(ctx context.Context, s *session) []*pendingResponse {
	u := s.update(c.cfg.Group)
	if c.cfg.WriteAhead {
		c.persist(u.Previous, u.State, u)
	}
	acks, err := c.apply(ctx, s, u)
	if err != nil && ctx.Err() == nil { // else the handler was cancelled
		c.log.Warn("configuration refused", "epoch", u.Epoch, "revision", u.Revision, "error", err)
	}
	if s.applied == u.Previous {
		return acks
	}
	if succeeds(&c.cfg, s.applied.Manifest(), u.Previous.Manifest()) {
		c.discardFloor()
		c.floor = wire.NewVersion(u.Epoch, u.Revision)
		s.floor = c.floor
	}
	c.log.Debug("configuration in service", "epoch", u.Epoch, "revision", u.Revision)
	if !c.cfg.WriteAhead {
		c.persist(u.Previous, s.applied, u)
	}
	return acks
}

func (c *Client) acknowledge(w openStream, acks []*pendingResponse) error {
	if len(acks) == 0 {
		return nil
	}
	requests := make([]*discoveryv3.DeltaDiscoveryRequest, len(acks))
	for i, h := range acks {
		requests[i] = h.request()
	}
	if _, err := c.send(w, requests...); err != nil { // no search is running any more: see stopSearch
		return err
	}
	for _, h := range acks {
		c.cfg.Hooks.acknowledged(Acknowledged{TypeURL: h.typeURL, Err: h.err})
	}
	return nil
}

// missingType returns the type over which a server may have ended a stream: the first one that
// its error names, else the first that it did not answer.
func missingType(requests []*discoveryv3.DeltaDiscoveryRequest, answered map[string]bool, err error) (typeURL string) {
	words := status.Convert(err).Message()
	named := len(words)
	for _, req := range requests {
		switch at := strings.Index(words, req.GetTypeUrl()); {
		case answered[req.GetTypeUrl()]:
		case at >= 0 && at < named:
			typeURL, named = req.GetTypeUrl(), at
		case typeURL == "":
			typeURL = req.GetTypeUrl()
		}
	}
	return typeURL
}

func (c *Client) connected(server string) {
	c.mu.Lock()
	c.status.Server, c.status.Since, c.status.LastError = server, time.Now(), nil
	c.mu.Unlock()
	c.log.Info("xDS stream opened", "server", server)
	c.upstream.Heard(server)
	c.cfg.Hooks.connected(server)
}

func (c *Client) disconnected(server string, err error) {
	c.mu.Lock()
	c.status.Server, c.status.Since, c.status.LastError = "", time.Now(), err
	c.mu.Unlock()
	c.cfg.Hooks.disconnected(server, err)
}

// streamError returns why a stream ended if Send reports only io.EOF, and records the types of the
// remaining responses.
func streamError(ctx context.Context, err error, responses <-chan received, answered map[string]bool) error {
	if !errors.Is(err, io.EOF) {
		return err
	}
	for {
		select {
		case in := <-responses:
			if in.err != nil {
				return in.err
			}
			answered[in.resp.GetTypeUrl()] = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
