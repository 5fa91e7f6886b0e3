package server

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/server/audit"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/console"
	"github.com/musterhq/muster/server/internal/discovery"
	"github.com/musterhq/muster/server/secrets"
	"github.com/musterhq/muster/server/xds"
)

// The default addresses.
const (
	DefaultAdminAddr = "127.0.0.1:7443"
	DefaultXDSAddr   = "127.0.0.1:7943"
	DefaultRaftAddr  = "127.0.0.1:7100"
)

// Config configures a Server. The zero value of an optional field means its default.
type Config struct {
	// ServerID is the server's permanent name in the cluster: 1 to 64 of [a-zA-Z0-9-_.].
	// Required.
	ServerID string
	// DataDir is where the server stores its data. Required; it is created with mode 0700.
	DataDir string
	// Version is reported by GetServerInfo. Default "devel".
	Version string

	// AdminAddr and XDSAddr are the host:port to listen on. With port 0 the system picks one,
	// which Server.AdminAddr and XDSAddr return. Defaults DefaultAdminAddr, DefaultXDSAddr.
	AdminAddr, XDSAddr string
	// XDSAdvertise is the host:port that data planes and relays learn for this server. Default: XDSAddr, with
	// the host of RaftAdvertise if it listens on all addresses.
	XDSAdvertise string
	// ConsolePathPrefix, such as /muster, also serves the console below that path, for a proxy that does not remove it.
	ConsolePathPrefix string
	// RaftAddr is the address for the other servers. Empty means a single server without a
	// raft port.
	RaftAddr string
	// RaftAdvertise is the address that the other servers connect to. Default RaftAddr.
	RaftAdvertise string
	// Join lists raft addresses of servers of the cluster to join. It has an effect only on
	// the first start of a data directory.
	Join []string
	// Autopilot gives new servers a vote and removes dead ones.
	Autopilot raftstore.Autopilot
	// These configure the store; see [raftstore.Config].
	HeartbeatTimeout, ElectionTimeout, LeaderLease time.Duration
	SnapshotThreshold, TrailingLogs                uint64
	SnapshotInterval                               time.Duration
	DiskTimeout                                    time.Duration
	MinFreeBytes                                   int64
	// OpsAddr, when set, serves /metrics, /healthz and /readyz over plain HTTP
	// without a key. The admin port serves them too, /metrics with a key.
	OpsAddr string
	// Profiles adds Go's profiles to the ops port, below /debug/pprof/.
	Profiles bool
	// Logs, if set, are the logs of the process, whose losses the server reports.
	Logs *logqueue.Set
	// Bootstrap lets this server create a new cluster if DataDir has none, and all servers of
	// Join answer that they are in none. It has an effect only on the first start.
	Bootstrap bool

	// Keys are the API keys of the admin port, beside those of the cluster. Required, unless the
	// server joins with a token.
	Keys *auth.Keys
	// KeysFile, when set, is the file of Keys. Changes take effect without a restart.
	KeysFile string
	// OIDCFile, when set, names the identity provider at which people sign in, and their roles; see
	// package idp. Changes take effect without a restart.
	OIDCFile string
	// AdminTLS and XDSTLS are the certificate files of the two ports. A port without them
	// must be on loopback, with Insecure.
	AdminTLS, XDSTLS auth.TLSFiles
	// RaftTLS are the certificate files of the connections between servers.
	// Required with RaftAddr unless Insecure is set.
	RaftTLS raftstore.TLSFiles
	// Keeper, when set, renews a certificate. If AdminTLS or XDSTLS names its files, that port uses the
	// certificate even while it cannot be saved. The caller runs the keeper.
	Keeper *join.Keeper
	// Without any of these files, and without Insecure, all ports have a certificate of the
	// cluster's own authority, in the directory tls of DataDir: a server of a new cluster
	// (Bootstrap) makes the authority, others get theirs for JoinToken.
	JoinToken string
	// AuthorityCertFile and AuthorityKeyFile, when set, hold that authority. Servers with the same
	// files need no token, and can all start at once.
	AuthorityCertFile, AuthorityKeyFile string
	// Hosts are names and addresses for that certificate, beside those that this server knows of.
	Hosts []string
	// CertificateLifetime is how long certificates of the cluster's own authority are valid; they are
	// renewed after half of it. Default 30 days, at least 10s.
	CertificateLifetime time.Duration
	// XDSLimits bound the requests of data planes; XDSTiming has the timeouts of their
	// sessions.
	XDSLimits xds.Limits
	XDSTiming xds.Timing
	// TrustDomain is the SPIFFE trust domain of data planes' certificates.
	TrustDomain string
	// ManifestKey, when set, signs the manifest of each revision, so that relays and data
	// planes can verify it. All servers of a cluster need the same key.
	ManifestKey ed25519.PrivateKey
	// AtRest encrypts the log and the snapshots on this server's disk. Default: the keys in
	// AtRestKeyFile, whose default is at-rest.key in DataDir, made at the first start. AtRestWrapper, if
	// set, encrypts that file. See [raftstore.KeyFile].
	AtRest        *atrest.Keys
	AtRestKeyFile string
	AtRestWrapper atrest.Wrapper
	// SecretsFile names the managers of secrets to which groups may refer; see package secrets.
	// Changes take effect without a restart. It needs an encrypted DataDir, unless Insecure is set.
	SecretsFile string
	// DiscoveryHosts are the hosts from which the leader may read the discovery documents that openid-connect
	// names, each as [http://]host[:port]; `*.example.com` matches subdomains. Default: none.
	DiscoveryHosts []string
	// RolloutWebhookHosts are the hosts that the webhooks of rollout plans and notifications may name, written in the same way.
	RolloutWebhookHosts []string
	// AuditFile, when set, gets the audit records of this server as lines of JSON, beside the replicated
	// state.
	AuditFile string
	// AuditOTLP, when set, is the URL of a collector that gets them, too; see [audit.Config].
	AuditOTLP, AuditOTLPHeadersFile string
	// Backups are taken on a schedule. Default: none.
	Backups Backups
	// Insecure allows plaintext, on loopback addresses.
	Insecure bool

	// Fatal is called when the process must exit at once, because its disk hangs or is
	// corrupt. The default logs and exits with status 1; for test binaries, see [raftstore.Config].
	Fatal func(error)
	// CutOffAfter is how long this server is without a leader before it counts as cut off. After
	// the same time again it sends its data planes to other servers. Default 5s, as elections
	// take a second or two. A server that lacks a committed change for as long is not ready.
	CutOffAfter time.Duration
	// ShutdownGrace is how long a stop waits for running calls. Default 5s.
	ShutdownGrace time.Duration
	// Logger gets structured logs. Default: none.
	Logger *slog.Logger

	// joined is set for a server of a cluster that has its own authority, and so its API keys.
	joined bool
	// AllowXDSResources allows xds_resources in the groups whose quota does not deny them. It is for `muster dev`, and has no setting.
	AllowXDSResources bool
}

func (c Config) withDefaults() Config {
	if c.AdminAddr == "" {
		c.AdminAddr = DefaultAdminAddr
	}
	if c.XDSAddr == "" {
		c.XDSAddr = DefaultXDSAddr
	}
	if c.Version == "" {
		c.Version = "devel"
	}
	if c.CutOffAfter == 0 {
		c.CutOffAfter = 5 * time.Second
	}
	if c.CertificateLifetime == 0 {
		c.CertificateLifetime = 30 * 24 * time.Hour
	}
	if c.ShutdownGrace == 0 {
		c.ShutdownGrace = 5 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	return c
}

// CheckValues returns an error for the values that [New] would refuse on any machine. It reads no file, opens
// no port, and accepts missing fields.
func (c Config) CheckValues() error {
	c = c.withDefaults()
	if err := errors.Join(append(c.valueErrors(), c.storeConfig().CheckValues(), audit.Config{OTLP: c.AuditOTLP}.CheckValues())...); err != nil {
		return fmt.Errorf("server configuration: %w", err)
	}
	return nil
}

func (c Config) valueErrors() (errs []error) {
	if err := c.Backups.validate(); err != nil {
		errs = append(errs, err)
	}
	if err := discovery.Hosts(c.DiscoveryHosts).Check(); err != nil {
		errs = append(errs, fmt.Errorf("discovery hosts: %w", err))
	}
	if err := discovery.Hosts(c.RolloutWebhookHosts).Check(); err != nil {
		errs = append(errs, fmt.Errorf("rollout webhook hosts: %w", err))
	}
	if host, port, _ := net.SplitHostPort(c.XDSAdvertise); c.XDSAdvertise != "" && (host == "" || port == "" || strings.Contains(c.XDSAdvertise, ",")) {
		errs = append(errs, fmt.Errorf("the advertised xDS address %q is not one host:port", c.XDSAdvertise))
	}
	if err := console.CheckPrefix(c.ConsolePathPrefix); err != nil {
		errs = append(errs, err)
	}
	if c.CertificateLifetime < 10*time.Second {
		errs = append(errs, errors.New("certificates must be valid for at least 10s"))
	}
	return errs
}

// validate reports all missing fields at once.
func (c Config) validate() error {
	errs := c.valueErrors()
	if c.ServerID == "" {
		errs = append(errs, errors.New("server id is missing"))
	}
	if c.DataDir == "" {
		errs = append(errs, errors.New("data directory is missing"))
	}
	if (c.Keys == nil || c.Keys.Len() == 0) && !c.joined {
		errs = append(errs, errors.New("no API key is configured, so the admin port would be unusable"))
	}
	if err := (secrets.Managers{File: c.SecretsFile}).Check(); err != nil {
		errs = append(errs, fmt.Errorf("secret managers: %w", err))
	}
	switch admin, data := c.AdminTLS.Enabled(), c.XDSTLS.Enabled(); {
	case c.Insecure:
	case !admin && !data:
		errs = append(errs, errors.New("the server has no certificate yet: create a new cluster (--bootstrap), get a certificate from an existing one (--join-token), or configure certificate files; plaintext on loopback needs --insecure"))
	case !admin:
		errs = append(errs, errors.New("the admin port has no certificate and plaintext is not enabled (--insecure, on loopback)"))
	case !data:
		errs = append(errs, errors.New("the xDS port has no certificate and plaintext is not enabled (--insecure, on loopback)"))
	}
	if c.XDSTLS.Enabled() && c.XDSTLS.ClientCAFile == "" {
		errs = append(errs, errors.New("the xDS port has a certificate but no client CA: every data plane would be refused"))
	}
	if c.XDSTLS.Enabled() && c.TrustDomain == "" {
		errs = append(errs, errors.New("the xDS port has a certificate but no trust domain to check data planes against"))
	}
	if len(errs) > 0 {
		return fmt.Errorf("server configuration: %w", errors.Join(errs...))
	}
	return nil
}
