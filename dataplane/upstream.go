package dataplane

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/endpoints"
	dns "github.com/musterhq/muster/internal/names"
)

// UpstreamConfig configures an Upstream. See the fields of Config with the same names.
type UpstreamConfig struct {
	Servers        []string
	CurrentServers func() []string
	TLS            *tls.Config
	RenewTLS       func() (*tls.Config, error)
	Insecure       bool
	Compress       bool
	DialOptions    []grpc.DialOption
	Keepalive      time.Duration
	Logger         *slog.Logger
}

// renewed are credentials that are read again for each connection.
type renewed struct {
	credentials.TransportCredentials
	config func() (*tls.Config, error)
}

func (r renewed) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config, err := r.config()
	if err != nil {
		return nil, nil, err
	}
	return credentials.NewTLS(config).ClientHandshake(ctx, authority, conn)
}

func (r renewed) Clone() credentials.TransportCredentials { return r }

// Upstream holds the connections to a set of servers, one per server in use, for several
// clients. All methods are safe for concurrent use.
type Upstream struct {
	servers  []string
	current  func() []string // may be nil
	names    dns.Resolver
	tls      func() (*tls.Config, error)
	creds    credentials.TransportCredentials
	options  []grpc.DialOption
	compress bool
	pings    time.Duration

	resolved    memo[[]string]
	fingerprint memo[string]
	probes      memo[probed]

	mu    sync.Mutex
	conns map[string]*sharedConn // by server
	heard chan struct{}          // closed and replaced when a server answers
	last  string                 // the server that answered last
	plain map[string]bool        // servers that cannot decompress
	calm  map[string]bool        // servers that may end connections with many pings
}

// sharedConn is a connection that is closed when its last user releases it.
type sharedConn struct {
	*grpc.ClientConn
	server  string
	refs    int // guarded by Upstream.mu
	calm    bool
	traffic traffic
}

// The flow control windows of a stream and of a connection, in bytes. The latter is small for slow links:
// it bounds what pings and other streams wait behind, and its updates show a server that is sending that the
// client is alive.
const (
	streamWindow = 16 << 20
	connWindow   = 512 << 10
)

// A frozen server is left after the sum of these. Any frame from the server counts as an answer, so a slow link suffices: at
// pace.LeastRate a TLS record arrives every 4 s, and during an upload a window update every 8 s. Servers allow a ping every 5 s.
const (
	defaultKeepalive = 10 * time.Second
	pingTimeout      = 10 * time.Second
)

// NewUpstream returns an Upstream. It connects when a client first uses a server.
func NewUpstream(cfg UpstreamConfig) (*Upstream, error) {
	servers, err := usableServers(cfg.Servers, cmp.Or(cfg.Logger, slog.Default()))
	if err != nil {
		return nil, err
	}
	creds := insecure.NewCredentials()
	switch {
	case cfg.RenewTLS != nil:
		creds = renewed{credentials.NewTLS(nil), cfg.RenewTLS}
	case cfg.TLS != nil:
		creds = credentials.NewTLS(cfg.TLS)
	case !cfg.Insecure:
		return nil, ErrNoSecurity
	}
	orDefault(&cfg.Keepalive, defaultKeepalive)
	calls := []grpc.CallOption{grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)}
	options := []grpc.DialOption{
		grpc.WithDefaultCallOptions(calls...),
		// Fixed, as in Envoy: for dynamic windows grpc-go sends a ping with each burst of
		// data, which the server has to answer.
		grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connWindow),
	}
	if cfg.RenewTLS == nil {
		cfg.RenewTLS = func() (*tls.Config, error) { return cfg.TLS, nil }
	}
	return &Upstream{
		servers:  servers,
		current:  cfg.CurrentServers,
		tls:      cfg.RenewTLS,
		resolved: newMemo[[]string](), fingerprint: newMemo[string](), probes: newMemo[probed](),
		creds:    creds,
		options:  append(options, cfg.DialOptions...),
		compress: cfg.Compress,
		pings:    cfg.Keepalive,
		conns:    map[string]*sharedConn{}, heard: make(chan struct{}), plain: map[string]bool{}, calm: map[string]bool{},
	}, nil
}

// Heard tells waiting clients that a server answers.
func (u *Upstream) Heard(server string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.last = server
	close(u.heard)
	u.heard = make(chan struct{})
}

// Leave closes the connection to a server, so that its clients try another one first.
func (u *Upstream) Leave(server string) {
	u.mu.Lock()
	c := u.conns[server]
	delete(u.conns, server)
	u.mu.Unlock()
	if c != nil {
		_ = c.Close() // its users still release it
	}
}

// news returns a channel that is closed when a server answers.
func (u *Upstream) news() <-chan struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.heard
}

func (u *Upstream) lastHeard() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.last
}

// Use returns the shared connection to a server, for other services of that server. The caller
// must call release afterwards and say whether the connection failed.
func (u *Upstream) Use(server string) (conn grpc.ClientConnInterface, release func(failed bool), err error) {
	c, err := u.acquire(server)
	if err != nil {
		return nil, nil, err
	}
	return c.ClientConn, func(failed bool) { u.release(c, failed) }, nil
}

// acquire returns the connection to a server; the caller must release it.
func (u *Upstream) acquire(server string) (*sharedConn, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if c, ok := u.conns[server]; ok {
		c.refs++
		return c, nil
	}
	c := &sharedConn{server: server, refs: 1, calm: u.calm[server]}
	pings := keepalive.ClientParameters{Time: u.pings, Timeout: pingTimeout}
	if c.calm {
		pings.Time = max(pings.Time, calmPings)
	}
	options := append([]grpc.DialOption{grpc.WithTransportCredentials(counting{u.creds, &c.traffic}), grpc.WithKeepaliveParams(pings)}, u.options...)
	if u.compress && !u.plain[server] {
		options = append(options, grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name)))
	}
	var err error
	if c.ClientConn, err = endpoints.Endpoint(server).Dial(&u.names, options...); err != nil {
		return nil, err
	}
	u.conns[server] = c
	return c, nil
}

// calmPings is longer than gRPC's default minimum of five minutes between pings. A server closes
// connections with more pings.
const calmPings = 6 * time.Minute

// calmDown records that a server is not muster, and reports whether to reconnect, with fewer pings.
func (u *Upstream) calmDown(c *sharedConn) bool {
	if c.calm || u.pings >= calmPings {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.calm[c.server] = true
	if u.conns[c.server] == c {
		delete(u.conns, c.server) // its users still release it
	}
	return true
}

// explain adds a hint that gRPC's error lacks: a TLS port closes plaintext connections.
func (u *Upstream) explain(err error) error {
	if err == nil || u.creds.Info().SecurityProtocol != "insecure" || !strings.Contains(err.Error(), "error reading server preface") {
		return err
	}
	return fmt.Errorf("%w (is it a port with TLS? there are no TLS settings here)", err)
}

// refusedCompression reports whether a call failed because the server cannot decompress. Its next
// connection is then uncompressed. Every muster server can decompress.
func (u *Upstream) refusedCompression(server string, err error) bool {
	st := status.Convert(err)
	if st.Code() != codes.Unimplemented || !strings.Contains(st.Message(), gzip.Name) {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.compress || u.plain[server] {
		return false
	}
	u.plain[server] = true
	delete(u.conns, server) // its users still release it
	return true
}

// release returns a connection. A bad one is not reused: gRPC would delay the next attempt by
// the back-off of the failed one.
func (u *Upstream) release(c *sharedConn, bad bool) {
	u.mu.Lock()
	c.refs--
	unused := c.refs == 0
	if (bad || unused) && u.conns[c.server] == c {
		delete(u.conns, c.server)
	}
	u.mu.Unlock()
	if unused {
		_ = c.Close() // only fails when closed already
	}
}

// Conn returns the connection to the server that the client follows at the moment, as
// [Upstream.Use] does.
func (c *Client) Conn() (conn grpc.ClientConnInterface, release func(failed bool), err error) {
	server := c.Status().Server
	if server == "" {
		return nil, nil, errors.New("dataplane: no server is connected")
	}
	return c.upstream.Use(server)
}
