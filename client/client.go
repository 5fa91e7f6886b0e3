package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/failover"
)

// Config configures a Client. Only Servers is required.
type Config struct {
	// Servers are the admin addresses of one cluster: https://HOST:PORT, http://HOST:PORT or HOST:PORT. The
	// default port is 7443. An address without a scheme uses TLS, unless it is loopback and TLS is nil.
	Servers []string
	// APIKey authenticates the calls.
	APIKey string
	// Token replaces APIKey for credentials that change. It returns an API key or an OpenID Connect ID token,
	// and is called for each call, also concurrently.
	Token func(context.Context) (string, error)
	// TLS has the CAs to trust and the client certificate, if any. Nil trusts the system's CAs. Servers close a
	// connection when its certificate expires; set GetClientCertificate to continue with a renewed one.
	TLS *tls.Config
	// Insecure allows http:// addresses that are not loopback, which exposes the credentials.
	Insecure bool
	// Timeout bounds one request, including its retries. It does not end Wait, WaitRollout or Watch. Default: 1 minute.
	Timeout time.Duration
}

// Client calls the admin API. It is safe for concurrent use, and does not modify its arguments.
type Client struct {
	conn grpc.ClientConnInterface
	// dialed is nil if the connection belongs to the caller.
	dialed *failover.Conn
}

var _ grpc.ClientConnInterface = (*Client)(nil)

// Dial checks the configuration and resolves the names of the servers. It connects with the first call, so
// it succeeds while the servers are down. Calls to a server that is too old fail with [ErrUnsupported]. The caller closes the client.
func Dial(ctx context.Context, cfg Config) (*Client, error) {
	addresses, err := cfg.addresses()
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	secret := cfg.Token
	if secret == nil {
		secret = func(context.Context) (string, error) { return cfg.APIKey, nil }
	} else if cfg.APIKey != "" {
		return nil, errors.New("client: set either APIKey or Token")
	}
	conn, err := failover.Dial(ctx, failover.Config{
		Addresses: addresses, TLS: cfg.TLS.Clone(), Secret: secret, Timeout: cmp.Or(cfg.Timeout, failover.DefaultTimeout),
		UserAgent: "muster-client",
	})
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	return &Client{conn: conn, dialed: conn}, nil
}

func (cfg Config) addresses() (failover.Addresses, error) {
	var list []string
	for s := range strings.SplitSeq(strings.Join(cfg.Servers, ","), ",") {
		if s = strings.TrimSpace(s); s != "" && cfg.TLS != nil && !strings.Contains(s, "://") {
			s = "https://" + s
		}
		list = append(list, s)
	}
	addresses, err := failover.ParseAddresses(strings.Join(list, ","))
	switch {
	case err != nil:
		return nil, err
	case cfg.TLS != nil && !addresses[0].TLS:
		return nil, fmt.Errorf("TLS is set, but %s is plaintext: use https://", addresses[0].HostPort)
	case addresses.Exposed() != "" && !cfg.Insecure:
		return nil, fmt.Errorf("the credentials would be sent to %s in plaintext: use https://, or set Insecure", addresses.Exposed())
	}
	return addresses, nil
}

// New returns a client on an existing connection, such as one to a fake in a test. Credentials, failover,
// retries and the check of the server's release are then up to the connection, and Close leaves it open.
func New(conn grpc.ClientConnInterface) *Client {
	if c, ok := conn.(*Client); ok {
		conn = c.conn
	}
	return &Client{conn: conn}
}

// Close ends the connections that Dial made, and the calls in progress.
func (c *Client) Close() {
	if c.dialed != nil {
		c.dialed.Close()
	}
}

// Invoke implements grpc.ClientConnInterface, with failover, retries and the errors of this package.
func (c *Client) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	return typed(ctx, c.conn.Invoke(ctx, method, req, reply, opts...), nil)
}

// NewStream implements grpc.ClientConnInterface. The stream goes to the server of the last call and is not
// repeated. Its errors are plain gRPC statuses.
func (c *Client) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return c.conn.NewStream(ctx, desc, method, opts...)
}
