package raftstore

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/musterhq/muster/internal/deadpeer"
	"github.com/musterhq/muster/internal/names"
	quietlog "github.com/musterhq/muster/internal/quiet"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// wire is a server's raft port: one listener for raft's messages and for the peer service, as
// the handshake says.
type wire struct {
	// Read-only after the start.
	ln        net.Listener
	advertise addrString
	certs     *certs // nil in plaintext
	logger    *slog.Logger
	dialRaw   func(addr string, timeout time.Duration) (net.Conn, error)
	raft      *queue // connections that speak raft, for raft's transport
	peers     *queue // connections that speak to the peer service
	trans     *raft.NetworkTransport
	clients   *clients

	checkRevoked func(*x509.Certificate) error // may be nil
	clusterID    func() string
	resolver     names.Resolver
	refusals     quietlog.Log // a refused server tries again several times a second

	conns connSet
	// followers are the other servers' logs, while this server leads.
	followers followers
	// installed holds, by id, the last snapshot that a server accepted from this one.
	installed sync.Map
}

type addrString string

func (addrString) Network() string  { return "tcp" }
func (a addrString) String() string { return string(a) }

// queue passes accepted connections to the server of one protocol.
type queue struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newQueue(addr net.Addr) *queue {
	return &queue{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.done:
		return nil, net.ErrClosed
	}
}

func (q *queue) Close() error {
	q.once.Do(func() { close(q.done) })
	return nil
}

func (q *queue) Addr() net.Addr { return q.addr }

func (q *queue) put(c net.Conn) {
	select {
	case q.conns <- c:
	case <-q.done:
		_ = c.Close()
	}
}

// streamLayer dials and accepts for raft's transport.
type streamLayer struct {
	*queue
	w *wire
	s *Store
}

func (l streamLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if spare := l.w.followers.at(addr).spare.Swap(nil); spare != nil {
		return spare.peerConn, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), min(timeout, dialTimeout))
	defer cancel()
	conn, err := l.w.dial(ctx, string(addr), protoRaft, l.s.idAt(string(addr)))
	if err != nil {
		return nil, dialError{err}
	}
	return conn, nil
}

// rpcTimeout bounds one exchange of raft with a server that answers no heartbeats either; a
// host that is gone is noticed much sooner, after deadPeerLimit.
const rpcTimeout = 20 * time.Second

// openTransport binds the raft port, or makes a transport in memory for a
// cluster of one.
func (s *Store) openTransport() error {
	if s.cfg.RaftAddr == "" {
		addr, trans := raft.NewInmemTransport(raft.ServerAddress(s.id))
		trans.Connect(addr, trans)
		s.trans = trans
		return nil
	}
	w := &wire{logger: s.logger, dialRaw: s.cfg.dial, clusterID: s.clusterID}
	w.followers = followers{heard: make(chan struct{}, 1), byAddr: map[raft.ServerAddress]*follower{}}
	if check := s.cfg.CheckRevoked; check != nil {
		w.checkRevoked = func(cert *x509.Certificate) error { return check(s.State(), cert) }
	}
	if w.dialRaw == nil {
		w.dialRaw = func(addr string, timeout time.Duration) (net.Conn, error) {
			return w.resolver.Dialer(net.Dialer{Timeout: timeout})(context.Background(), "tcp", addr)
		}
	}
	var err error
	if s.cfg.TLS.enabled() {
		if w.certs, err = loadCerts(s.cfg.TLS, s.cfg.TLSContent, s.id, s.logger); err != nil {
			return err
		}
	}
	listen := s.cfg.listen
	if listen == nil {
		listen = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	}
	if w.ln, err = listen(s.cfg.RaftAddr); err != nil {
		return fmt.Errorf("listen for servers: %w", err)
	}
	w.advertise = addrString(s.cfg.Advertise)
	if w.advertise == "" {
		w.advertise = addrString(w.ln.Addr().String())
		if host, _, _ := net.SplitHostPort(w.ln.Addr().String()); net.ParseIP(host).IsUnspecified() {
			_ = w.ln.Close()
			return fmt.Errorf("raftstore: %s is not an address that other servers can reach; set raft_advertise", w.ln.Addr())
		}
	}
	w.raft, w.peers = newQueue(w.advertise), newQueue(w.advertise)
	w.clients = newClients(w, s)
	w.trans = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  streamLayer{w.raft, w, s},
		MaxPool: maxPool,
		Timeout: s.cfg.rpcTimeout,
		Logger:  newRaftLogger(s.logger, "raft-net"),
		// Two in flight can wedge replication for good when a follower refuses
		// one append while the pipeline is full.
		MaxRPCsInFlight: 1,
	})
	s.wire, s.trans = w, retryingTransport{w.trans, s}
	return nil
}

// closeTransport releases what openTransport made, for a store that never ran.
func (s *Store) closeTransport() {
	if s.wire != nil {
		s.wire.close()
	}
}

// hangUp ends all exchanges with other servers. Raft waits for its own when it
// stops, and an exchange with a server that stops as well may hang.
func (w *wire) hangUp() {
	_ = w.ln.Close()
	w.conns.closeAll()
	w.resolver.Close()
}

func (w *wire) close() {
	w.hangUp()
	w.trans.CloseStreams()
	_ = w.trans.Close()
	_ = w.peers.Close()
	w.clients.close()
}

// serve accepts connections and answers the peer service until ctx ends.
func (w *wire) serve(ctx context.Context, s *Store) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer w.close()
	server := grpc.NewServer(
		grpc.Creds(connIdentity{}),
		grpc.MaxRecvMsgSize(MaxCommand+(64<<10)),
		grpc.MaxConcurrentStreams(1024),
		grpc.WaitForHandlers(true),
		// Connections end gracefully, long before sweep would cut them when their
		// certificates expire.
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: 10 * time.Minute, MaxConnectionAgeGrace: time.Minute}),
	)
	musterv1.RegisterPeerServiceServer(server, &peerServer{store: s})
	wg.Go(func() { _ = server.Serve(w.peers) })
	defer server.Stop()
	wg.Go(func() { w.accept(ctx, s, &wg) })
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-ticker.C:
			w.sweep(s, now)
		}
	}
}

// accept accepts connections; each has a goroutine for its handshake.
func (w *wire) accept(ctx context.Context, s *Store, wg *sync.WaitGroup) {
	slots := make(chan struct{}, maxHandshakes)
	for {
		raw, err := w.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			w.logger.Warn("cannot accept a connection", "error", err)
			if !sleep.For(ctx, 50*time.Millisecond) {
				return
			}
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			_ = raw.Close()
			continue
		}
		wg.Go(func() {
			defer func() { <-slots }()
			w.admit(ctx, s, raw)
		})
	}
}

func (w *wire) admit(ctx context.Context, s *Store, raw net.Conn) {
	deadpeer.Watch(raw, deadPeerLimit)
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	c, err := w.greet(ctx, raw)
	if err == nil && c.proto == protoRaft {
		// A server that has joined during the handshake may have got an ID too.
		if err = s.mayRaft(c.id); err == nil && (!s.admitted.Load() || c.differsFrom(w.clusterID())) {
			err = errNotAdmitted
		}
	}
	if err != nil {
		const message = "refused a connection from another server"
		from, _, _ := net.SplitHostPort(raw.RemoteAddr().String())
		if errors.Is(err, errNotAdmitted) || errors.Is(err, io.EOF) {
			// Ordinary: a server that joins, or a probe of the port, which closes at once.
			w.logger.Debug(message, "from", from, "error", err)
		} else {
			w.refusals.Warn(w.logger, message, "from", from, "error", err)
		}
		_ = raw.Close()
		return
	}
	if c.proto == protoRaft {
		c.ended = func() { s.peerDisconnected(c.id) }
	}
	if !w.conns.add(c) {
		_ = raw.Close()
		return
	}
	if c.proto == protoRaft {
		w.raft.put(c)
	} else {
		w.peers.put(c)
	}
}

// sweep closes the connections of servers that have left the cluster or belong to another, or whose
// certificate has expired or is revoked.
func (w *wire) sweep(s *Store, now time.Time) {
	if leader, _, _ := s.Leader(); s.Member(leader) {
		s.newLeader.Store(nil) // so that a later removal takes effect
	}
	w.conns.closeWhere(func(c *peerConn) bool {
		if c.id == "" {
			return false
		}
		return now.After(c.cert.NotAfter) || !w.certs.trusts(c) || w.revoked(c) != nil || c.differsFrom(w.clusterID()) ||
			(c.proto == protoRaft && s.mayRaft(c.id) != nil)
	})
	w.clients.keepOnly(s.servers())
	w.followers.keepOnly(s.servers())
}

// errNotAdmitted refuses raft's messages to a server that has no data and has not joined. It may
// be a member that lost its data: if it took part before it was removed and joined again, a
// majority could forget acknowledged writes.
var errNotAdmitted = errors.New("this server has not joined the cluster yet")

// mayRaft returns an error unless a server may use raft's protocol: it must be in the current
// configuration, or lead a member, since it may have joined after this server's last entry. Without a
// configuration, before the first leader, any server of the trust domain may. In plaintext the id is empty
// and any server may.
func (s *Store) mayRaft(id string) error {
	if id == "" {
		return nil
	}
	servers := s.servers()
	if len(servers) == 0 || id == loadString(&s.newLeader) {
		return nil
	}
	for _, server := range servers {
		if string(server.ID) == id {
			return nil
		}
	}
	return fmt.Errorf("server %q: %w", id, ErrNotMember)
}

// idAt returns the id of the server at an address; empty if there is none.
func (s *Store) idAt(addr string) string {
	if s.up() != nil {
		return ""
	}
	for _, server := range s.servers() {
		if string(server.Address) == addr {
			return string(server.ID)
		}
	}
	return ""
}

func (s *Store) addressOf(id string) string {
	for _, server := range s.servers() {
		if string(server.ID) == id {
			return string(server.Address)
		}
	}
	return ""
}
