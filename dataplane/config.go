package dataplane

import (
	"cmp"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// ManifestMode says how the client uses the Manifests of revisions.
type ManifestMode int

const (
	// ManifestAuto applies whole revisions if the upstream sends Manifests, and single
	// responses if it does not. For an upstream with muster's resource versions, and one that
	// has sent a Manifest before, it always waits for the Manifest.
	ManifestAuto ManifestMode = iota
	// ManifestRequired applies nothing without a Manifest.
	ManifestRequired
	// ManifestOff does not subscribe to Manifests and applies single responses.
	ManifestOff
)

// Order is the order in which servers are tried.
type Order int

const (
	// OrderSpread starts at a position that depends on NodeID, to spread data planes over the
	// servers.
	OrderSpread Order = iota
	// OrderPreferred starts at the first server of the list, and after a failure
	// tries the others in the order of the list.
	OrderPreferred
)

// Config configures a Client. Group, NodeID, Handler and at least one server are
// required; so is one of TLS and Insecure, unless Upstream is given.
type Config struct {
	// Servers are gRPC targets, usually host:port. Each address of a DNS name counts as a server.
	// URLs such as http://host:port are ignored with a warning, and New fails if nothing else is left.
	// The fields TLS and Insecure select the transport.
	Servers []string
	// Group is the gateway group: name or id, with RelayType the id. It is sent as
	// node.cluster and as the metadata entry "muster.group".
	Group string
	// NodeID identifies the data plane; it should be the same after a restart and
	// differ between data planes.
	NodeID string
	// Handler receives the updates.
	Handler Handler
	// TLS configures the connection to the servers.
	TLS *tls.Config
	// Insecure allows plaintext connections when TLS is nil.
	Insecure bool

	// All further fields are optional.

	// CurrentServers, when set, returns servers that replace Servers, unless there are none. It is
	// called often, from several goroutines, and must not block.
	CurrentServers func() []string
	// Order says which server is tried first, and to which the client returns. The default is OrderSpread.
	Order Order
	// Upstream, when set, provides the connections, so that several clients share one per
	// server. Servers, CurrentServers, TLS, Insecure and DialOptions are then ignored.
	Upstream *Upstream

	// Metadata is sent in node.metadata. Values are those that
	// structpb.NewValue accepts.
	Metadata map[string]any
	// UserAgentName and UserAgentVersion are shown to the operator, for example
	// "my-proxy" and "0.1.0". Servers take "muster-gateway" and "muster-relay" for muster's own programs.
	UserAgentName, UserAgentVersion string

	// RenewTLS, when set, returns the configuration for each new connection instead of TLS, so
	// that renewed certificates and authorities are used.
	RenewTLS func() (*tls.Config, error)
	// Compress asks the servers to compress what they send (gzip).
	Compress bool
	// DialOptions are added to those of the client, for tests and tracing.
	DialOptions []grpc.DialOption

	// TypeURLs are the types to subscribe to; DefaultTypes when empty.
	TypeURLs []string
	// Manifest says whether revisions are applied whole.
	Manifest ManifestMode
	// ManifestKeys, when set, are public keys; each Manifest must be signed with one of them.
	// Without a valid signature the client applies nothing from the upstream and, with
	// WriteAhead, nothing from disk. FallbackStoreConfig has keys of its own.
	ManifestKeys []ed25519.PublicKey

	// CacheDir is the directory for the last known good configuration; empty keeps none.
	// Several groups may share a directory. An accepted resource stays there even if the
	// handler refuses it after a restart, for example after an upgrade.
	CacheDir string
	// CacheKey, when set, encrypts the files in CacheDir. It is key material of at
	// least 16 bytes.
	CacheKey []byte

	// FallbackStore, when set, is read while no server answers, for a configuration that is
	// newer than the one in service.
	FallbackStore *FallbackStore
	// WriteFallbackStore makes the client write whole revisions in service to FallbackStore,
	// for relays and backup gateways.
	WriteFallbackStore bool
	// About, when set, returns the group's current name and labels, by which readers of
	// FallbackStore can find it. It is called for each write, from another goroutine.
	About func() (name string, labels map[string]string)

	// Logger receives the log; slog.Default() when nil.
	Logger *slog.Logger
	// Hooks are called on events, for metrics.
	Hooks Hooks
	// OnSuspend, when set, is called by Client.Suspend before CacheDir is unlocked. Other writers of the group's
	// files, such as that of a NodeFile, must then pause until resume is called.
	OnSuspend func() (resume func())
	// FailingDependencies, when set, returns the external services that fail for this data plane, in a
	// stable order. The client reports changes for `muster dp status`. It must not block.
	FailingDependencies func() []*musterv1.FailingDependency
	// UpstreamHealth, when set, returns the upstream nodes that are down, in a stable order, or nil if that is
	// unknown. The client reports changes, and the machine's hostname, for `muster upstream status` and
	// `muster dp show`. It must not block.
	UpstreamHealth func() *musterv1.UpstreamHealth
	// TrafficWatched, when set, is called about every 10 s while somebody watches the group's traffic. The data plane
	// then reports its requests to TrafficService, until wire.TrafficLease after the last call. It must not block.
	TrafficWatched func()

	// Timing holds waiting times; zero values mean the defaults.
	Timing Timing

	// The next fields are for muster's own relays, agents and gateways. Other programs leave them unset.

	// Paused, when set, reports whether the caller knows that asking for the group is of no use. Meanwhile
	// the client opens no new stream and does not read the fallback store. It must not block.
	Paused func() bool
	// Successor says that another process of this data plane has called Client.Suspend for this one.
	// Servers then do not take the first stream for that of a second data plane with the same NodeID.
	Successor bool
	// CatchAllParts says that the handler accepts the catch-all virtual host in parts; see wire.CatchAll. If it
	// refuses the head or a part, it must keep the earlier version of all of them.
	CatchAllParts bool
	// Impatient makes Run wait three seconds, not a minute, for a CacheDir that hangs at its start.
	Impatient bool

	// WriteAhead saves each update before the handler gets it, for handlers that never
	// refuse. The handler gets nothing from disk that is older than the newest version it ever
	// had: a relay must not go back.
	WriteAhead bool
	// Disk runs the file operations that the clients share with the rest of their program.
	Disk *disk.Disk
}

// Timing holds the client's timeouts. FirstResponse, Manifest and Incomplete are extended while
// a message passes with 4 KiB a second or more.
type Timing struct {
	// BackoffMin and BackoffMax bound the jittered exponential wait between rounds
	// of connection attempts. Defaults: 200 ms and 30 s.
	BackoffMin, BackoffMax time.Duration
	// Connect bounds the time to connect. Default: 5 s.
	Connect time.Duration
	// FirstResponse bounds the wait for the first response on a new stream, and for a server
	// to read requests; then the next server is tried. Default: 15 s.
	FirstResponse time.Duration
	// Manifest bounds the wait for a Manifest of an upstream that does not look
	// like muster, counted from its last response. Default: 500 ms.
	Manifest time.Duration
	// Incomplete bounds the time without any message while the received resources do not
	// match the Manifest; then a new stream fetches everything again. Default: 10 s.
	Incomplete time.Duration
	// Retry is the wait before the handler gets a failed update again; it doubles each time,
	// up to 30 s. A failed write to CacheDir is repeated likewise, up to 15 s. Default: 1 s.
	Retry time.Duration
	// Keepalive is how long a server may be silent before it gets an HTTP/2 ping. If it stays
	// silent for another 10 s, the next server is tried. Default: 10 s, which is also the least.
	Keepalive time.Duration
	// FallbackStore is how long a client with nothing in service waits for a server before it
	// reads the fallback store; if every server has failed it does so at once. Default: 2 s.
	FallbackStore time.Duration
	// FallbackStoreRetry is the wait between two reads, half of it random. Default: 30 s.
	FallbackStoreRetry time.Duration
	// Rebalance is the time after which a connected client checks whether a server that it prefers
	// is available again, or its own receives no changes, and then moves. Half of it is random, and
	// it grows eightfold over the first checks. Default: 15 s; negative is never.
	Rebalance time.Duration
}

// Errors of New.
var (
	ErrNoServers       = errors.New("dataplane: no server given")
	ErrNoGroup         = errors.New("dataplane: no group given")
	ErrNoNodeID        = errors.New("dataplane: no node id given")
	ErrNoHandler       = errors.New("dataplane: no handler given")
	ErrNoSecurity      = errors.New("dataplane: neither TLS nor Insecure given")
	ErrNoFallbackStore = errors.New("dataplane: WriteFallbackStore without a FallbackStore")
	ErrCacheKey        = errors.New("dataplane: the cache key is shorter than 16 bytes")
)

const (
	minCacheKey = 16
	typePrefix  = "type.googleapis.com/"
)

// withDefaults checks the configuration and fills in the defaults.
func (c Config) withDefaults() (Config, error) {
	if c.Upstream == nil {
		if len(c.Servers) == 0 {
			return c, ErrNoServers
		}
		if c.TLS == nil && c.RenewTLS == nil && !c.Insecure {
			return c, ErrNoSecurity
		}
	}
	switch {
	case c.Group == "":
		return c, ErrNoGroup
	case c.NodeID == "":
		return c, ErrNoNodeID
	case c.Handler == nil:
		return c, ErrNoHandler
	case len(c.CacheKey) > 0 && len(c.CacheKey) < minCacheKey:
		return c, ErrCacheKey
	case c.WriteFallbackStore && c.FallbackStore == nil:
		return c, ErrNoFallbackStore
	}
	if _, err := structpb.NewStruct(c.Metadata); err != nil {
		return c, fmt.Errorf("dataplane: metadata: %w", err)
	}
	if len(c.TypeURLs) == 0 {
		c.TypeURLs = DefaultTypes()
	}
	for _, t := range c.TypeURLs {
		if !strings.HasPrefix(t, typePrefix) {
			return c, fmt.Errorf("dataplane: %q is not a type URL: want %s..., as in DefaultTypes", t, typePrefix)
		}
	}
	c.TypeURLs = slices.DeleteFunc(slices.Clone(c.TypeURLs), func(t string) bool { return t == ManifestType })
	if c.UserAgentName == "" {
		c.UserAgentName = "muster-dataplane"
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	c.Logger = c.Logger.With("group", c.Group)
	c.Timing = c.Timing.withDefaults()
	return c, nil
}

func (t Timing) withDefaults() Timing {
	orDefault(&t.BackoffMin, 200*time.Millisecond)
	orDefault(&t.BackoffMax, 30*time.Second)
	orDefault(&t.Connect, 5*time.Second)
	orDefault(&t.FirstResponse, 15*time.Second)
	orDefault(&t.Manifest, 500*time.Millisecond)
	orDefault(&t.Incomplete, 10*time.Second)
	orDefault(&t.Retry, time.Second)
	orDefault(&t.Keepalive, defaultKeepalive)
	orDefault(&t.FallbackStore, 2*time.Second)
	orDefault(&t.FallbackStoreRetry, 30*time.Second)
	t.Rebalance = cmp.Or(t.Rebalance, 15*time.Second)
	t.BackoffMax = max(t.BackoffMax, t.BackoffMin)
	return t
}

func orDefault(d *time.Duration, def time.Duration) {
	if *d <= 0 {
		*d = def
	}
}
