package xds

import (
	"context"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
)

// Server serves xDS. Create it with NewServer, register it on a gRPC server that has its
// ServerOptions, and end it with Shutdown. All methods are safe for concurrent use.
type Server struct {
	cfg     Config
	session session.Config
	metrics *metrics
	pool    pool
	ids     atomic.Uint64
	cold    chan struct{} // holds a token for each cold start that is worked on
	// coldWaiting counts the cold starts that wait for a token.
	coldWaiting atomic.Int64
	platforms   platforms
	sockets     sync.Map // the TCP connections of Listener, as *limitedConn by stream.conn

	mu       sync.Mutex
	streams  map[*stream]struct{}
	conns    map[string]*connection
	nodes    map[nodeKey]*liveNode
	stopping bool
	stopped  chan struct{} // closed when stopping is set
	idle     chan struct{} // closed when the server is stopping and the last stream has ended
}

// connection is an open connection.
type connection struct {
	streams int
	relay   bool // that of an authorised relay
}

// relayStreams is how many times as many streams a relay may have on its connection: it has
// one for each group, and another for the group's gRPC clients.
const relayStreams = 20

// nodeKey identifies the one live stream that a data plane has. The method is part of it:
// an agent has the node id of its data plane, and both may be connected to one server.
type nodeKey struct {
	group, node, method string
	relay               bool
}

// liveNode is the live stream of a data plane.
type liveNode struct {
	stream *stream
	// replaced counts how often the stream was replaced since a time.
	replaced int
	since    time.Time
	// warnedAt is when the log last said that another data plane has this node id.
	warnedAt time.Time
}

// NewServer returns a Server. It starts no goroutine.
func NewServer(cfg Config) *Server {
	cfg = cfg.withDefaults()
	_, isAgent := cfg.Observer.(agentObserver)
	s := &Server{
		cfg: cfg,
		session: session.Config{
			Encoder: cfg.Encoder, TTLEncoder: snapshot.NewEncoder(snapshot.EncoderConfig{TTL: cfg.Timing.TTL}),
			ResourceErrors: cfg.ResourceErrors, ReportTargets: isAgent,
			MaxSubscriptions: cfg.Limits.Subscriptions, MaxTypes: cfg.Limits.Types,
			Timing: cfg.Timing, Placeholders: newPlaceholderSecrets(),
		},
		pool:    pool{limit: max(4, runtime.GOMAXPROCS(0))},
		cold:    make(chan struct{}, max(cfg.Limits.ColdStarts, 1)),
		streams: map[*stream]struct{}{},
		conns:   map[string]*connection{},
		nodes:   map[nodeKey]*liveNode{},
		stopped: make(chan struct{}),
		idle:    make(chan struct{}),
	}
	if cfg.Limits.ColdStarts < 0 {
		s.cold = make(chan struct{}, 1<<16)
	}
	s.metrics = newMetrics(s)
	if cfg.Metrics != nil {
		s.metrics.register(cfg.Metrics)
	}
	return s
}

// ServerOptions returns the options that the gRPC server needs: the codec that sends shared
// bytes, and the limits of messages and keepalives. Other services on the same gRPC server
// work as usual; do not add another codec.
func (s *Server) ServerOptions() []grpc.ServerOption {
	l := s.cfg.Limits
	opts := []grpc.ServerOption{
		grpc.ForceServerCodecV2(newCodec()),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: l.MinPing, PermitWithoutStream: true}),
		// With growing windows, grpc-go measures the link with a ping for each burst of incoming
		// data: two more writes for each ACK, here and at the client.
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow),
		grpc.ReadBufferSize(readBuffer),
	}
	params := keepalive.ServerParameters{Time: positive(l.Keepalive), Timeout: positive(l.KeepaliveTimeout)}
	if l.ConnectionAge > 0 {
		params.MaxConnectionAge, params.MaxConnectionAgeGrace = l.ConnectionAge, positive(l.ConnectionAgeGrace)
	}
	opts = append(opts, grpc.KeepaliveParams(params))
	if l.MessageSize > 0 {
		opts = append(opts, grpc.MaxRecvMsgSize(l.MessageSize))
	}
	return opts
}

// What a data plane may send ahead on a stream and on a connection, in bytes. Only a
// reconnecting client sends much. A message above the stream's window is let in whole once
// it is read. The connection's window is small for slow links: it bounds what a client's ping waits
// behind, and its updates show a client that is sending that the server is alive.
const (
	streamWindow = 256 << 10
	connWindow   = 128 << 10
)

// readBuffer is the size of each connection's read buffer. An ACK has a hundred bytes, and
// longer messages bypass the buffer; grpc-go's 32 KiB would be most of the memory of an
// idle stream.
const readBuffer = 1 << 10

// Shutdown asks every data plane to connect elsewhere, spread over half of the time that
// ctx has left, and returns when the last stream has ended. When ctx ends first, it ends
// the other streams at once and returns the error of ctx. Begin GracefulStop of the gRPC
// server before it, so that no data plane comes back.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	if !s.stopping {
		s.stopping = true
		close(s.stopped)
	}
	s.closeIdle()
	s.mu.Unlock()
	err := s.drain(ctx, "this server is shutting down")
	<-s.idle
	s.pool.wait()
	return err
}

// open returns the open streams.
func (s *Server) open() []*stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.streams))
}

func (s *Server) closeIdle() {
	if !s.stopping || len(s.streams) > 0 {
		return
	}
	select {
	case <-s.idle:
	default:
		close(s.idle)
	}
}

// admit adds a new stream, or returns why it is refused.
func (s *Server) admit(st *stream) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping {
		return status.Error(codes.Unavailable, "this server is shutting down")
	}
	c := s.conns[st.conn]
	if c == nil {
		c = &connection{}
		s.conns[st.conn] = c
	}
	l := s.cfg.Limits.StreamsPerConnection
	if c.relay {
		l *= relayStreams
	}
	if l > 0 && c.streams >= l {
		s.metrics.refused(reasonStreams)
		return status.Errorf(codes.ResourceExhausted, "more than %d streams on one connection", l)
	}
	c.streams++
	s.streams[st] = struct{}{}
	return nil
}

// claimNode makes a stream the live one of its data plane. The newest stream wins. The caller
// ends the one that it has replaced, if any.
func (s *Server) claimNode(st *stream, info *Stream, f session.Family) (replaced *stream, err error) {
	if f == session.GRPC || !info.Sole() {
		return nil, nil // has a stream per target or resource, of one node id
	}
	replaced, other, err := s.claimNodeLocked(st, info)
	if other != "" {
		s.cfg.Logger.Warn("two data planes have the same node id; the later one is refused",
			"node", info.Node, "group", info.Group, "served", other, "refused", info.Address)
	}
	return replaced, err
}

// claimNodeLocked returns the address of another data plane that keeps the node id, when
// that is to be logged.
func (s *Server) claimNodeLocked(st *stream, info *Stream) (replaced *stream, other string, err error) {
	key := nodeKey{info.Group, info.Node, st.method, info.Relay}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.conns[st.conn]; c != nil && info.Relay {
		c.relay = true
	}
	if err := st.ss.Context().Err(); err != nil {
		return nil, "", err // the client is gone, perhaps to the stream that is live
	}
	now := time.Now()
	n := s.nodes[key]
	if n == nil {
		st.key = key
		s.nodes[key] = &liveNode{stream: st, since: now}
		return nil, "", nil
	}
	if st.started < n.stream.started {
		return nil, "", status.Error(codes.Unavailable, "another process of this data plane has taken over")
	}
	if now.Sub(n.since) > time.Minute {
		n.replaced, n.since = 0, now
	}
	if l := s.cfg.Limits.Replacements; l > 0 && n.replaced >= l && !st.successor {
		s.metrics.refused(reasonDuplicate)
		if now.Sub(n.warnedAt) >= time.Minute {
			n.warnedAt, other = now, n.stream.conn
		}
		return nil, other, status.Errorf(codes.AlreadyExists,
			"node id %q is connected already and was replaced %d times within a minute: two data planes must not share a node id", info.Node, n.replaced)
	}
	if !st.successor {
		n.replaced++
	}
	s.metrics.replaced()
	replaced, n.stream, st.key = n.stream, st, key
	return replaced, "", nil
}

// remove removes a stream that has ended.
func (s *Server) remove(st *stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.streams, st)
	if c := s.conns[st.conn]; c != nil {
		if c.streams--; c.streams == 0 {
			delete(s.conns, st.conn)
		}
	}
	if n := s.nodes[st.key]; n != nil && n.stream == st {
		delete(s.nodes, st.key)
	}
	s.closeIdle()
}
