package limits

import (
	"crypto/tls"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/musterhq/muster/wire"
)

// silenceRedis keeps go-redis from writing a line to stderr for each failed request. It has one logger
// for the whole process.
var silenceRedis = sync.OnceFunc(logging.Disable)

// redisClients lets limits with the same settings share connections.
type redisClients struct {
	mu   sync.Mutex
	open map[string]*redisClient
}

type redisClient struct {
	redis.UniversalClient
	all   *redisClients
	name  string
	users int // guarded by all.mu
}

// use returns a client, which connects when it is first needed. The caller releases it.
func (cs *redisClients) use(policy string, r wire.Redis) *redisClient {
	name := fmt.Sprintf("%s %#v", policy, r)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[string]*redisClient{}
	}
	c := cs.open[name]
	if c == nil {
		c = &redisClient{UniversalClient: newRedis(policy, r), all: cs, name: name}
		cs.open[name] = c
	}
	c.users++
	return c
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
	return c.Close()
}

func newRedis(policy string, r wire.Redis) redis.UniversalClient {
	silenceRedis()
	o := &redis.UniversalOptions{
		Addrs: r.Addresses, MasterName: r.Master, DB: r.Database,
		Username: r.Username, Password: r.Password, SentinelUsername: r.SentinelUsername, SentinelPassword: r.SentinelPassword,
		DialTimeout: milliseconds(r.ConnectTimeout), ReadTimeout: milliseconds(r.ReadTimeout), ContextTimeoutEnabled: true,
		PoolSize: r.Pool, ConnMaxIdleTime: milliseconds(r.IdleTimeout),
		MaxRetries: -1, // a second try could count a request twice
		Protocol:   2, DisableIdentity: true,
	}
	if r.TLS {
		o.TLSConfig = &tls.Config{InsecureSkipVerify: !r.Verify}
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
