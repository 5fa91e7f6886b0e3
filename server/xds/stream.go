package xds

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/pace"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/slowlink"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// stream is the I/O of one session. Its handler reads requests; the server's pool works on new
// snapshots and timers. Whoever works on the session holds mu and also sends, so that responses
// leave in order.
type stream struct {
	srv    *Server
	ss     grpc.ServerStream
	method string
	delta  bool
	only   string            // the type of a per-type stream; empty on ADS
	conn   string            // the peer's address and port
	abort  func(error)       // ends the stream with a status
	key    nodeKey           // in Server.nodes; guarded by Server.mu
	cert   *x509.Certificate // the peer's; nil without one
	// inbound and outbound watch the connection; nil if it is not known.
	inbound, outbound *slowlink.Meter
	// owed is the stream's part of the connection's backlog; -1 after its end.
	owed atomic.Int64
	// started is when the data plane's process started, in Unix seconds; 0 when it does not say.
	started float64
	// successor: the client has the feature wire.Successor.
	successor bool
	// previousRelay: the client is a relay or agent that needs the catch-all undivided.
	previousRelay bool
	claims        *Stream // who the client says it is; nil before its first request

	// woken: there is work for the pool. Whoever releases mu looks at it.
	woken  atomic.Bool
	reason atomic.Pointer[error]  // why the server ends the stream
	client atomic.Pointer[Stream] // nil before the first request was accepted
	// movable: Spread may ask the data plane to connect elsewhere.
	movable atomic.Bool
	// paced is session.Session.Paced, for the warnings.
	paced atomic.Bool
	// The group's revision and the synced one, for metrics.
	newest, synced atomic.Uint64
	watch          streamWatch

	mu      sync.Mutex
	info    *Stream // as client
	sess    *session.Session
	pending []session.Effect // those that wait for the data plane to read
	feed    Feed
	ended   bool
	created time.Time // of the group whose snapshots the data plane may have
	timer   *time.Timer
	timerAt time.Time // when the timer fires; zero when it does not
	out     outgoing  // reused by send
}

// serve is the handler of every discovery method.
func (s *Server) serve(ss grpc.ServerStream, method string, delta bool, typeURL string) error {
	st := &stream{srv: s, ss: ss, method: method, delta: delta, only: typeURL}
	if p, ok := peer.FromContext(ss.Context()); ok {
		st.conn, st.cert = p.Addr.String(), ClientCertificate(p.AuthInfo)
	}
	st.inbound, st.outbound = s.meters(ss.Context())
	// A drain can end the stream as soon as it is admitted, so abort is set first.
	var aborted context.Context // nil if the transport can end the stream itself
	if st.abort = streamEnder(ss.Context()); st.abort == nil {
		ctx, cancel := context.WithCancel(ss.Context())
		defer cancel()
		aborted, st.abort = ctx, func(error) { cancel() }
	}
	if err := s.admit(st); err != nil {
		return err
	}
	defer s.remove(st)
	defer func() { st.outbound.Backlog(-int(st.owed.Swap(-1))) }()
	if err := s.closeIfSentAway(st); err != nil {
		return err
	}
	// Some clients send nothing before they have the headers, which gRPC would send with the
	// first response.
	if err := ss.SendHeader(nil); err != nil {
		return err
	}
	if aborted == nil {
		return st.handle()
	}
	return st.handleApart(aborted)
}

// handleApart is handle for a transport whose streams end only when their handler returns.
func (st *stream) handleApart(ctx context.Context) error {
	done := make(chan error, 1)
	st.srv.pool.detach(func() { done <- st.handle() })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return st.result(ctx.Err())
	}
}

// handle reads requests until the stream ends.
func (st *stream) handle() error {
	arrived := st.inbound.Await(positive(st.srv.cfg.Limits.FirstMessage), func() {
		st.srv.metrics.refused(reasonFirstMessage)
		st.end(status.Error(codes.DeadlineExceeded, "no request came on the new stream"))
	})
	defer arrived()
	var in incoming
	for first := true; ; first = false {
		err := st.ss.RecvMsg(&in)
		if err == nil {
			if first {
				arrived()
				err = st.begin(in.buffer.ReadOnlyData())
			} else {
				err = st.next(in.buffer.ReadOnlyData())
			}
			in.buffer.Free()
		} else if status.Code(err) == codes.ResourceExhausted {
			st.srv.metrics.refused(reasonMessageSize)
		} else if o, ok := st.srv.cfg.Observer.(stopObserver); ok && !first && errors.Is(err, io.EOF) && st.reason.Load() == nil {
			o.Stopped(st.client.Load())
		}
		if err != nil {
			err = st.result(err)
			var limit *session.LimitError
			if errors.As(err, &limit) {
				st.srv.metrics.refused(reason(limit.Limit))
			}
			if st.claims != nil && lasting(err) {
				st.srv.cfg.TurnedAway(st.claims, err)
			}
			st.finish(err)
			return err
		}
	}
}

// result returns the status of a stream whose handler got an error.
func (st *stream) result(err error) error {
	if reason := st.reason.Load(); reason != nil {
		return *reason
	}
	if errors.Is(err, io.EOF) || errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled {
		return nil // the data plane left
	}
	return err
}

// end ends the stream with a status. It does not wait.
func (st *stream) end(err error) {
	st.reason.CompareAndSwap(nil, &err)
	st.abort(err)
}

// lasting reports whether a refused data plane will be refused again until somebody changes
// something.
func lasting(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.Unauthenticated, codes.PermissionDenied, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition, codes.ResourceExhausted:
		return !errors.Is(err, session.ErrResync)
	}
	return false
}

// parse decodes a request.
func (st *stream) parse(b []byte) (session.Request, error) {
	parse := session.ParseSotW
	if st.delta {
		parse = session.ParseDelta
	}
	r, err := parse(b)
	if err != nil {
		return r, status.Error(codes.InvalidArgument, err.Error())
	}
	return r, nil
}

// begin works on the first request of the stream, which says who the client is.
func (st *stream) begin(b []byte) error {
	r, err := st.parse(b)
	if err != nil {
		return err
	}
	if r.Node == nil {
		return status.Error(codes.InvalidArgument, "the first request of a stream must have a node")
	}
	node := &corev3.Node{}
	// Lenient, since a client may be newer than this server.
	if err := (proto.UnmarshalOptions{DiscardUnknown: true, AllowPartial: true}).Unmarshal(r.Node, node); err != nil {
		return status.Errorf(codes.InvalidArgument, "node: %v", err)
	}
	st.claims = &Stream{Group: wire.GroupOf(node), Node: node.GetId(), UserAgent: agentOf(node), Relay: node.GetUserAgentName() == wire.RelayAgent, Address: st.conn, Certificate: st.cert}
	c, err := clientOf(node, st.delta)
	if err != nil {
		return err
	}
	c.OnlyType, st.previousRelay = st.only, c.View.Relay && !c.View.Parts
	if agent, is := st.srv.cfg.Observer.(agentObserver); is {
		c.AgentAt, c.View.Agent = agent.LastTarget(), c.View.Envoy
	}
	labels, err := labelsOf(node)
	if err != nil {
		return err
	}
	group, err := st.srv.cfg.Authorize(st.ss.Context(), node)
	if err != nil {
		st.srv.metrics.refused(reasonDenied)
		return err
	}
	if err := checkRelease(node); err != nil {
		st.srv.metrics.refused(reasonDenied)
		return err
	}
	st.srv.platforms.adapt(&c.View, group, node.GetId())
	info := &Stream{
		ID: st.srv.ids.Add(1), Group: group, Node: node.GetId(), UserAgent: c.Agent, Level: uint32(release.OfFeatures(node.GetClientFeatures())),
		Protocol: "sotw", TypeURL: st.only, Relay: c.View.Relay, Proxyless: c.Family == session.GRPC, Address: st.conn, ConnectedAt: time.Now(),
		Certificate: st.cert, Labels: labels, Stageable: stageable(node), MaxStreams: st.srv.cfg.Limits.maxStreams(),
	}
	if st.delta {
		info.Protocol = "delta"
	}
	st.claims, st.started = info, node.GetMetadata().GetFields()[wire.MetadataStarted].GetNumberValue()
	feed, err := st.srv.cfg.Source.Subscribe(group, node, st.wake)
	if err != nil {
		if _, ok := status.FromError(err); !ok {
			err = status.Error(codes.Unavailable, err.Error())
		}
		return err
	}
	info.Warnings = envoyWarnings(node, c, feed, &st.paced)
	if feed.Current() == nil {
		feed.Close()
		st.srv.metrics.refused(reasonNotReady)
		return session.ErrNotReady
	}
	if err := st.admit(feed.Current()); err != nil {
		feed.Close()
		st.srv.metrics.refused(reasonDenied)
		return err
	}
	if err := checkHeldGroup(node, group, c.Version, feed.Current().Version()); err != nil {
		feed.Close()
		return err
	}
	if info.Relay && Proxyless(node) {
		st.method += " " + wire.ClientGRPC // beside the relay's stream for all others
	}
	st.successor = slices.Contains(node.GetClientFeatures(), wire.Successor)
	replaced, err := st.srv.claimNode(st, info, c.Family)
	if err != nil {
		feed.Close()
		return err
	}
	st.mu.Lock()
	st.info, st.feed = info, feed
	st.watch.identify(c, node)
	st.client.Store(info)
	st.movable.Store(st.only == "" && !info.Relay && !info.Proxyless && !slices.Contains(node.GetClientFeatures(), wire.ChoosesServer))
	// Read it again, with the lock held: a wake-up before this moment found no session.
	if current := feed.Current(); current != nil && st.admit(current) == nil {
		st.sess = session.New(&st.srv.session, c, time.Now(), current)
		st.newest.Store(current.Version().Revision)
	}
	ready := st.sess != nil
	st.srv.cfg.Observer.Connected(info)
	st.srv.metrics.opened(info.Protocol, 1)
	st.mu.Unlock()
	if replaced != nil { // only now, so that the observer never sees the data plane without a stream
		replaced.end(status.Error(codes.Aborted, "replaced by a newer stream of the same node id"))
	}
	if !ready {
		return session.ErrNotReady
	}
	return st.request(&r)
}

// admit returns an error if the data plane may not have a snapshot, which may be nil: the group that it
// was authorised for may have been replaced by another of the same id.
func (st *stream) admit(snap *snapshot.Snapshot) error {
	if err := st.admitPrevious(snap); err != nil {
		return err
	}
	if snap == nil || st.srv.cfg.Admit == nil || snap.GroupCreated().Equal(st.created) {
		return nil
	}
	if err := st.srv.cfg.Admit(st.ss.Context(), snap); err != nil {
		return err
	}
	st.created = snap.GroupCreated()
	return nil
}

// next works on a further request.
func (st *stream) next(b []byte) error {
	r, err := st.parse(b)
	if err != nil {
		return err
	}
	return st.request(&r)
}

func (st *stream) request(r *session.Request) error {
	st.mu.Lock()
	cold := r.Names() > coldNames
	if cold {
		st.srv.coldWaiting.Add(1)
		st.srv.cold <- struct{}{}
		st.srv.coldWaiting.Add(-1)
	}
	now := time.Now()
	st.sess.Transferred(now, st.inbound.Busy(), st.outbound.Busy(), st.outbound.Backlog(0))
	err := st.sess.Request(now, r)
	if cold {
		<-st.srv.cold
	}
	st.flush(true)
	st.arm(now)
	st.release()
	return err
}

// coldNames is the number of names and versions above which a request is a cold start, of which
// only a few are worked on at a time.
const coldNames = 256

// wake lets the pool work on the stream. It does not block.
func (st *stream) wake() {
	if !st.woken.Swap(true) {
		st.srv.pool.add(st)
	}
}

// run works on a wake-up. If another goroutine works on the session, that one does it before it
// releases mu.
func (st *stream) run() {
	if st.mu.TryLock() && st.step() {
		st.release()
	}
}

// release releases mu, and works on the wake-ups that came meanwhile.
func (st *stream) release() {
	for {
		st.mu.Unlock()
		if !st.woken.Load() || !st.mu.TryLock() || !st.step() {
			return
		}
	}
}

// step tells the session of a new snapshot, and of the time. It reports whether mu is still
// held: a step that would have to wait for the data plane continues on a goroutine of its
// own.
func (st *stream) step() (held bool) {
	if !st.woken.Swap(false) || st.ended || st.sess == nil {
		return true
	}
	now := time.Now()
	st.sess.Transferred(now, st.inbound.Busy(), st.outbound.Busy(), st.outbound.Backlog(0))
	current := st.feed.Current()
	if current != nil {
		st.newest.Store(current.Version().Revision)
	}
	err := st.admit(current)
	if err == nil {
		st.sess.WatchTraffic(st.watch.renewal.Load())
		err = st.sess.Update(now, current)
	}
	if err == nil && !st.timerAt.IsZero() && !now.Before(st.timerAt) {
		st.timerAt = time.Time{}
		err = st.sess.Tick(now)
	}
	if err != nil {
		st.end(err)
	}
	if !st.flush(false) {
		st.srv.pool.detach(func() {
			st.flush(true)
			st.arm(time.Now())
			st.release()
		})
		return false
	}
	st.arm(now)
	return true
}

// arm sets the timer for the session's next deadline.
func (st *stream) arm(now time.Time) {
	at := st.sess.Deadline()
	if at.IsZero() || st.ended {
		return
	}
	if !at.After(now) {
		at = now.Add(pastDeadline) // the session has just looked, and waits for something else
	}
	if !st.timerAt.IsZero() && !at.Before(st.timerAt) {
		return
	}
	st.timerAt = at
	d := at.Sub(now)
	if st.timer == nil {
		st.timer = time.AfterFunc(d, st.wake)
	} else {
		st.timer.Reset(d)
	}
}

// pastDeadline is the pause after a deadline at which the session did nothing, so that the
// timer does not spin.
const pastDeadline = 100 * time.Millisecond

// sendAhead is how many unanswered bytes a stream may have before a send could block: less than
// gRPC's write quota of a stream.
const sendAhead = 60000

// flush carries out the session's effects. Unless it may wait, it returns false before a
// send that could block.
func (st *stream) flush(wait bool) (done bool) {
	effects := st.pending
	if effects == nil {
		effects = st.sess.Effects()
	}
	st.watch.counts.Store(st.sess.CountsForWatch())
	st.paced.Store(st.sess.Paced())
	ahead := st.sess.Unanswered()
	if was := st.owed.Load(); was >= 0 && st.owed.CompareAndSwap(was, int64(ahead)) {
		st.outbound.Backlog(ahead - int(was))
	}
	for i := range effects {
		if f := effects[i].Frame; f != nil {
			ahead -= len(f.Bytes)
		}
	}
	for i := range effects {
		e := &effects[i]
		if e.Frame != nil {
			if ahead > sendAhead && !wait {
				st.pending = effects[i:]
				return false
			}
			if err := st.send(e, ahead > sendAhead); err != nil {
				st.end(err)
				break
			}
			ahead += len(e.Frame.Bytes)
		}
		st.observe(e)
	}
	st.pending = nil
	return true
}

// send sends a response. One that may block has a time limit of its own: mu is held
// meanwhile, so that nobody sees that an answer is overdue.
func (st *stream) send(e *session.Effect, mayBlock bool) error {
	if mayBlock {
		began, backlog := time.Now(), st.outbound.Backlog(0)
		busy := func() time.Time { return pace.Cap(began, st.outbound.Busy(), max(backlog, st.outbound.Backlog(0))) }
		overdue := slowlink.AfterFunc(st.srv.cfg.Timing.Ack, busy, func() {
			st.end(status.Errorf(codes.DeadlineExceeded, "the data plane does not read a response of %s", e.Sent.TypeURL))
		})
		defer overdue.Stop()
	}
	st.out = outgoing{e.Frame.Bytes, e.Nonce}
	return st.ss.SendMsg(&st.out)
}

// observe reports an effect to the metrics and the observer.
func (st *stream) observe(e *session.Effect) {
	o, m := st.srv.cfg.Observer, st.srv.metrics
	switch {
	case e.ForWatch:
	case e.Frame != nil:
		m.sent(e.Sent)
		o.Sent(st.info, e.Sent)
	case e.Acked != nil:
		m.acked(e.Acked)
		o.Acked(st.info, *e.Acked)
	case e.RefusedType != "":
		m.nacked(e.RefusedType)
	case e.Cleared != nil:
		o.Cleared(st.info, *e.Cleared)
	case e.Nacked != nil && st.srv.platforms.learn(st.info, e.Nacked):
		st.end(status.Error(codes.Unavailable, "the configuration needs a file or IPv6 that this machine lacks: connect again for another one"))
	case e.Nacked != nil:
		m.quarantined(e.Nacked)
		o.Nacked(st.info, *e.Nacked)
	case e.Subscribed != nil:
		o.Subscribed(st.info, *e.Subscribed)
	case e.Target != nil:
		if agent, is := o.(agentObserver); is {
			agent.Targeted(st.info, e.Target)
		}
	case e.Ahead != wire.Version{}:
		o.Ahead(st.info, e.Ahead)
	default:
		st.synced.Store(e.Synced.Revision)
		o.Synced(st.info, e.Synced)
	}
}

// finish ends the session.
func (st *stream) finish(err error) {
	st.abort(err) // ends a send that waits for the data plane
	st.mu.Lock()
	st.ended = true
	if st.timer != nil {
		st.timer.Stop()
	}
	feed, info := st.feed, st.info
	st.feed, st.sess = nil, nil
	st.mu.Unlock()
	if feed != nil {
		feed.Close()
	}
	if info != nil {
		st.srv.metrics.opened(info.Protocol, -1)
		if errors.Is(err, errSpread) {
			st.srv.awaitHandOver()
		}
		st.srv.cfg.Observer.Disconnected(info, err)
	}
}

// address returns the IP address of a peer's address.
func address(addr net.Addr) string {
	host, _, err := net.SplitHostPort(addr.String())
	if err != nil {
		return addr.String()
	}
	return host
}

// positive returns a duration, and a very long one for zero or less.
func positive(d time.Duration) time.Duration {
	if d <= 0 {
		return 1 << 60
	}
	return d
}
