package limits

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/wire"
)

// silenceRedis keeps go-redis from writing a line to stderr for each failed request. It has one logger
// for the whole process.
var silenceRedis = sync.OnceFunc(logging.Disable)

// connectionLifetime makes busy connections follow a DNS name or a load balancer, too.
const connectionLifetime = 5 * time.Minute

// redisClients lets limits with the same settings share connections.
type redisClients struct {
	names names.Resolver

	mu   sync.Mutex
	open map[string]*redisClient
}

type redisClient struct {
	redis.UniversalClient
	all     *redisClients
	name    string
	dialer  *redisDialer
	report  func(error)        // the outcome of a call
	reloads singleflight.Group // of a cluster's slot map
	users   int                // guarded by all.mu
}

// use returns a client, which connects when it is first needed. The caller releases it.
func (cs *redisClients) use(h *extension.Host, policy string, r wire.Redis) *redisClient {
	name := fmt.Sprintf("%s %#v", policy, r)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[string]*redisClient{}
	}
	c := cs.open[name]
	if c == nil {
		dialer, address := &redisDialer{names: &cs.names, timeout: milliseconds(r.ConnectTimeout)}, strings.Join(r.Addresses, ",")
		if r.TLS {
			dialer.tls, dialer.seeds = outbound.Trust{Verify: r.Verify, CA: r.CA}.Config(), r.Addresses
		}
		c = &redisClient{
			UniversalClient: newRedis(policy, r, dialer), all: cs, name: name, dialer: dialer,
			report: func(err error) { h.ReportDependency("redis", address, withoutArguments(err)) },
		}
		cs.open[name] = c
	}
	c.users++
	return c
}

// withoutArguments removes the arguments that Redis quotes after an unknown command, which may be AUTH.
func withoutArguments(err error) error {
	if err != nil {
		if message, _, quotes := strings.Cut(err.Error(), ", with args"); quotes {
			return errors.New(message)
		}
	}
	return err
}

// hold adds a user.
func (c *redisClient) hold() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.users++
}

// release closes the client after its last user.
func (c *redisClient) release() error {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	if c.users--; c.users > 0 || c.all.open[c.name] != c {
		return nil
	}
	delete(c.all.open, c.name)
	c.report(nil) // nothing depends on it any more
	return c.Close()
}

// call runs a command. If the connection was dead or led to a server that is no longer the master, it
// runs the command once more on a new connection. Redis may then count a request twice, as it would if
// the client had to repeat the request.
func (c *redisClient) call(ctx context.Context, command func() error) error {
	generation := c.dialer.generation.Load()
	err := command()
	if err != nil && c.reconnect(ctx, generation, err) && ctx.Err() == nil {
		err = command()
	}
	c.report(err)
	return err
}

// reconnect prepares for the next command after an error on a connection of a generation. It reports
// whether repeating the command could help.
func (c *redisClient) reconnect(ctx context.Context, generation uint64, err error) bool {
	var network *net.OpError
	unreachable := errors.As(err, &network) && network.Op == "dial"
	timedOut := errors.Is(err, context.DeadlineExceeded) || network != nil && network.Timeout()
	// Redis before 7.0 wraps the error of a script's command in one of its own.
	stale := strings.Contains(err.Error(), "READONLY ") || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	if stale || timedOut {
		c.dialer.generation.CompareAndSwap(generation, generation+1) // the other connections are no better
	}
	cluster, isCluster := c.UniversalClient.(*redis.ClusterClient)
	switch {
	case !isCluster:
		return stale
	case timedOut:
		cluster.ReloadState(ctx) // in the background
		return false
	case stale || unreachable:
		// A replica may have taken over. ForEachMaster reloads the slot map, and waits for it.
		_, err, _ := c.reloads.Do("", func() (any, error) {
			return nil, cluster.ForEachMaster(ctx, func(context.Context, *redis.Client) error { return nil })
		})
		return err == nil
	}
	return false
}

func newRedis(policy string, r wire.Redis, dialer *redisDialer) redis.UniversalClient {
	silenceRedis()
	o := &redis.UniversalOptions{
		Addrs: r.Addresses, MasterName: r.Master, DB: r.Database,
		Username: r.Username, Password: r.Password, SentinelUsername: r.SentinelUsername, SentinelPassword: r.SentinelPassword,
		DialTimeout: milliseconds(r.ConnectTimeout), ReadTimeout: milliseconds(r.ReadTimeout), ContextTimeoutEnabled: true,
		PoolSize: r.Pool, ConnMaxIdleTime: milliseconds(r.IdleTimeout),
		Dialer: dialer.dial, ConnMaxLifetime: connectionLifetime, ConnMaxLifetimeJitter: connectionLifetime / 5,
		TLSConfig:  dialer.tls, // the dialer does the handshake, but this selects the TLS ports of a cluster's nodes
		MaxRetries: -1,         // see redisClient.call
		Protocol:   2, DisableIdentity: true,
	}
	// A request should not wait for more than one attempt to connect.
	single := func(o *redis.Options) *redis.Client {
		o.DialerRetries, o.DialerRetryTimeout = 1, time.Nanosecond
		return redis.NewClient(o)
	}
	switch policy {
	case wire.PolicyCluster:
		cluster := o.Cluster()
		cluster.NewClient = single
		return redis.NewClusterClient(cluster)
	case wire.PolicySentinel:
		return redis.NewFailoverClient(o.Failover())
	}
	return single(o.Simple())
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
