package failover

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/endpoints"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/release"
)

const (
	// MaxMessage bounds one response; a group of 10,000 services is a few megabytes.
	MaxMessage = 256 << 20
	// ResponseTimeout is how long one of several servers may take to respond before the next is called:
	// longer than an election. It doubles each time, as some calls take long.
	ResponseTimeout = 3 * time.Second
	// DefaultTimeout is the default for Config.Timeout.
	DefaultTimeout = time.Minute

	dnsScheme = "dns:///"
)

// Config configures a Conn.
type Config struct {
	Addresses Addresses
	// TLS is used if the addresses use TLS. Nil trusts the system's CAs.
	TLS *tls.Config
	// Secret returns the API key or ID token for one call, or "" for none.
	Secret func(context.Context) (string, error)
	// Timeout bounds one unary call, including its retries.
	Timeout   time.Duration
	UserAgent string
	// Slow, if set, is called once for a call that has been failing for half a second.
	Slow func()
	// Lookup resolves names. Nil is the system's resolver.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	dialOptions []grpc.DialOption // for tests
}

// Conn calls one server at a time. It moves on to the next when one cannot be reached, cannot serve (it
// has no leader, or is starting) or does not respond: another may still be part of a majority. It is
// safe for concurrent use.
type Conn struct {
	cfg   Config
	names names.Resolver

	mu       sync.Mutex
	servers  []*Server // replaced, never modified
	current  *Server
	turn     int // how often the server was changed
	resolved time.Time
	closed   bool
}

// Server is one address of a name. Calls to it have the credentials, and are not repeated.
type Server struct {
	// HostPort is the configured address.
	HostPort string

	endpoint endpoints.Endpoint
	conn     *grpc.ClientConn
	owner    *Conn
	// supported is set once the server has passed checkRelease.
	supported atomic.Bool
}

// Dial resolves the addresses. A server is connected when it is first called.
func Dial(ctx context.Context, cfg Config) (*Conn, error) {
	c := &Conn{cfg: cfg, names: names.Resolver{Source: cfg.Lookup}}
	if err := c.resolve(ctx); err != nil {
		c.names.Close()
		return nil, err
	}
	return c, nil
}

// resolve replaces the servers by the current addresses of the names, and keeps the connections to
// those that remain.
func (c *Conn) resolve(ctx context.Context) error {
	var targets []string
	for _, a := range c.cfg.Addresses {
		targets = append(targets, dnsScheme+a.HostPort)
	}
	found := endpoints.Resolve(context.WithoutCancel(ctx), &c.names, targets) // a canceled lookup would drop servers
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	var servers []*Server
	for _, e := range found {
		if i := slices.IndexFunc(c.servers, func(s *Server) bool { return s.endpoint == e }); i >= 0 {
			servers = append(servers, c.servers[i])
			continue
		}
		conn, err := e.Dial(&c.names, c.dialOptions()...)
		if err != nil {
			closeExcept(servers, c.servers)
			return fmt.Errorf("connect: %w", err)
		}
		servers = append(servers, &Server{HostPort: strings.TrimPrefix(e.Target(), dnsScheme), endpoint: e, conn: conn, owner: c})
	}
	closeExcept(c.servers, servers)
	c.servers, c.resolved = servers, time.Now()
	if !slices.Contains(servers, c.current) {
		c.current, c.turn = servers[0], c.turn+1
	}
	return nil
}

func closeExcept(servers, kept []*Server) {
	for _, s := range servers {
		if !slices.Contains(kept, s) {
			_ = s.conn.Close() // fails only if it is closed already
		}
	}
}

func (c *Conn) dialOptions() []grpc.DialOption {
	creds := insecure.NewCredentials()
	if c.cfg.Addresses[0].TLS {
		creds = credentials.NewTLS(c.cfg.TLS)
	}
	return append([]grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MaxMessage)),
		grpc.WithDisableRetry(), // Retry is the one place that retries
		grpc.WithUserAgent(c.cfg.UserAgent),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: ResponseTimeout,
		}),
		// Streams notice a server that hangs. Servers allow a ping every 10 s.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 10 * time.Second}),
	}, c.cfg.dialOptions...)
}

// Close ends the connections and the calls in progress.
func (c *Conn) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	closeExcept(c.servers, nil)
	c.names.Close()
}

// Servers returns the servers in the order of their addresses. The caller must not modify the slice.
func (c *Conn) Servers() []*Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.servers
}

// Select makes s the server of the next calls.
func (c *Conn) Select(s *Server) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.servers, s) {
		c.current = s
	}
}

// selected returns the server to call, and its turn.
func (c *Conn) selected() (s *Server, turn int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current, c.turn
}

// next moves on to the next server, unless another call has done so since that turn.
func (c *Conn) next(turn int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.turn == turn {
		c.current, c.turn = c.servers[(slices.Index(c.servers, c.current)+1)%len(c.servers)], turn+1
	}
}

// Invoke implements grpc.ClientConnInterface. A request with an empty request_id gets one, so a repeated
// write returns the first response.
func (c *Conn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	req, write := withRequestID(req)
	return c.call(ctx, ResponseTimeout, func(ctx context.Context, server grpc.ClientConnInterface, sent grpc.CallOption) error {
		if write {
			return server.Invoke(ctx, method, req, reply, append(slices.Clip(opts), sent)...)
		}
		return server.Invoke(ctx, method, req, reply, opts...)
	})
}

// withRequestID returns req, or a copy with a request_id if it has that field and it is empty. A request with
// the field is a write, unless it is a dry run.
func withRequestID(req any) (_ any, write bool) {
	m, ok := req.(proto.Message)
	if !ok {
		return req, false
	}
	field := m.ProtoReflect().Descriptor().Fields().ByName("request_id")
	if field == nil || field.Kind() != protoreflect.StringKind || !m.ProtoReflect().IsValid() {
		return req, false
	}
	if !m.ProtoReflect().Has(field) {
		m = proto.Clone(m)
		m.ProtoReflect().Set(field, protoreflect.ValueOfString(rand.Text()))
	}
	dry, ok := m.(interface{ GetDryRun() bool })
	return m, !ok || !dry.GetDryRun()
}

// NewStream implements grpc.ClientConnInterface. Callers that can resume wrap it in Retry.
func (c *Conn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, _ := c.selected()
	return s.NewStream(ctx, desc, method, opts...)
}

// Invoke implements grpc.ClientConnInterface.
func (s *Server) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	ctx, err := s.owner.authorize(ctx)
	if err != nil {
		return err
	}
	if err := s.checkRelease(ctx); err != nil {
		return err
	}
	return s.conn.Invoke(ctx, method, req, reply, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (s *Server) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, err := s.owner.authorize(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.checkRelease(ctx); err != nil {
		return nil, err
	}
	return s.conn.NewStream(ctx, desc, method, opts...)
}

// authorize adds the secret, and the release of this program, to the calls of ctx.
func (c *Conn) authorize(ctx context.Context) (context.Context, error) {
	secret, err := c.cfg.Secret(ctx)
	if err != nil {
		return nil, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, release.Header, release.Current.Decimal())
	if secret = strings.TrimSpace(secret); secret == "" { // it often comes from a file
		return ctx, nil
	}
	return metadata.AppendToOutgoingContext(ctx, "x-api-key", secret), nil
}
