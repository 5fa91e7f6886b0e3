package relay

import (
	"cmp"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/xds"
)

// DefaultAddr is where a relay listens for data planes: the servers' xDS port.
const DefaultAddr = "127.0.0.1:7943"

// Config configures a relay.
type Config struct {
	// ID is the relay's stable name: its node id upstream, and what data planes'
	// status names. Required.
	ID string
	// Upstream are host:port of servers' or relays' xDS ports. Each address of a DNS name counts as one.
	// Required.
	Upstream []string
	// CurrentUpstream, when set, returns addresses that replace Upstream, unless there are none. It is
	// called often, from several goroutines, and must not block.
	CurrentUpstream func() []string
	// UpstreamTLS returns the client configuration of each connection upstream. Without
	// it UpstreamInsecure must be set.
	UpstreamTLS      func() (*tls.Config, error)
	UpstreamInsecure bool
	// Keeper, when set, follows the cluster's servers and CAs on the relay's connections. With ForwardJoins
	// the relay passes the CAs on. If TLS names the keeper's files, the port uses the keeper's certificate
	// even while that cannot be saved. The caller runs the keeper.
	Keeper *join.Keeper
	// Disk is for muster's own programs, which use other files through it. Default: that of Keeper, or a new one.
	Disk *disk.Disk
	// NoCompression asks the upstream for plain messages instead of gzip.
	NoCompression bool
	// DialOptions are added to those of the connection upstream, for tests.
	DialOptions []grpc.DialOption

	// Groups are the groups to follow, by id or name. Without any, the relay follows the groups with
	// all the Labels; without labels too, all that it may follow.
	Groups []string
	Labels map[string]string
	// GRPCClients makes the relay hold the resources of proxyless gRPC clients for all its groups. Otherwise
	// it does so once a group has had such a client.
	GRPCClients bool
	// ManifestKeys, when set, are the trusted keys: one of them must have signed each revision.
	ManifestKeys []ed25519.PublicKey

	// DataDir holds the last configuration of each group. Required; made with mode
	// 0700 when it does not exist.
	DataDir string
	// CacheKey, when set, encrypts the files in DataDir: at least 16 bytes.
	CacheKey []byte

	// FallbackStore, when set, has the configuration for when neither an upstream nor the disk has it.
	// With WriteFallbackStore the relay also writes there what it serves.
	FallbackStore      *dataplane.FallbackStore
	WriteFallbackStore bool

	// Addr is host:port to serve data planes and relays on; with port 0, Relay.Addr returns the chosen
	// one. An agent also accepts unix:PATH. Default DefaultAddr.
	Addr string
	// TLS are the certificate files of that port. Without them it must be on
	// loopback, and Insecure set.
	TLS      auth.TLSFiles
	Insecure bool
	// TrustDomain is the SPIFFE trust domain of data planes' certificates.
	TrustDomain string
	// ForwardJoins passes requests for certificates upstream, also those of callers without one.
	ForwardJoins bool
	// OpsAddr, when set, serves /metrics, /healthz and /readyz: on loopback over plain HTTP, elsewhere
	// over HTTPS, where metrics need a client certificate.
	OpsAddr string
	// Profiles adds Go's profiles to the ops port, which must be on loopback.
	Profiles bool
	// Agent: the relay serves only the data plane that has its ID.
	Agent bool
	// OnSecret, when set, gets each changed xDS Secret before data planes get its revision: encoded, or nil
	// for a removed one, in the order of their names. An empty one suspends a guard, whose requests must fail. It is for an agent, which has
	// one group. Errors are logged.
	OnSecret func(name string, secret []byte) error
	// FailingDependencies, when set, returns the external services that fail for the process, in a
	// stable order. An agent reports them upstream as those of its data plane. It must not block.
	FailingDependencies func() []*musterv1.FailingDependency
	// UpstreamHealth, when set, returns the upstream nodes that are down for an agent's data plane, or nil if that
	// is unknown. It is reported upstream with the machine's hostname. It must not block.
	UpstreamHealth func() *musterv1.UpstreamHealth

	// Limits and Timing apply to the sessions with data planes, Upstreaming to the client of the upstream.
	Limits      xds.Limits
	Timing      xds.Timing
	Upstreaming dataplane.Timing

	// RebalanceAfter is how long the relay may be cut off from the servers before it asks its data
	// planes, once, to try another of their addresses. Default 1 minute; negative never. After a
	// quarter of it behind its upstream, the relay is not ready and asks them repeatedly.
	RebalanceAfter time.Duration

	// Version is reported upstream. Default "devel".
	Version string
	// ShutdownGrace is how long a stop waits for data planes to leave. Default 5s.
	ShutdownGrace time.Duration
	// Logger takes structured logs. Default: none.
	Logger *slog.Logger

	// releaseAfter is how long the relay keeps a deleted group that is not used, and keepUnlisted any other
	// that is neither listed nor used.
	releaseAfter, keepUnlisted time.Duration
}

func (c Config) withDefaults() Config {
	c.RebalanceAfter = cmp.Or(c.RebalanceAfter, time.Minute)
	c.keepUnlisted = cmp.Or(c.keepUnlisted, 7*24*time.Hour)
	c.releaseAfter = cmp.Or(c.releaseAfter, 30*time.Second)
	if c.Keeper != nil {
		c.CurrentUpstream, c.DialOptions = c.Keeper.Servers, append(slices.Clip(c.DialOptions), c.Keeper.DialOption())
	}
	if c.Addr == "" {
		c.Addr = DefaultAddr
	}
	if c.Version == "" {
		c.Version = "devel"
	}
	if c.ShutdownGrace == 0 {
		c.ShutdownGrace = 5 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// behindAfter is how long the relay may lack a revision of its upstream.
func (c Config) behindAfter() time.Duration {
	if c.RebalanceAfter < 0 {
		return time.Minute / 4
	}
	return c.RebalanceAfter / 4
}

// validate names every missing field at once.
func (c Config) validate() error {
	var errs []error
	if c.ID == "" {
		errs = append(errs, errors.New("the relay has no id"))
	}
	if len(c.Upstream) == 0 {
		errs = append(errs, errors.New("no upstream to follow"))
	}
	if c.DataDir == "" {
		errs = append(errs, errors.New("data directory is missing"))
	}
	if c.UpstreamTLS == nil && !c.UpstreamInsecure {
		errs = append(errs, errors.New("no certificate for the upstream connection, and plaintext is not enabled"))
	}
	if !c.TLS.Enabled() && !c.Insecure {
		errs = append(errs, errors.New("the xDS port has no certificate, and plaintext is not enabled"))
	}
	if c.TLS.Enabled() && c.TrustDomain == "" {
		errs = append(errs, errors.New("the xDS port has a certificate but no trust domain to check data planes against"))
	}
	if len(c.CacheKey) > 0 && len(c.CacheKey) < 16 {
		errs = append(errs, errors.New("the key for the files on disk is shorter than 16 bytes"))
	}
	if len(errs) > 0 {
		return fmt.Errorf("relay configuration: %w", errors.Join(errs...))
	}
	return nil
}
