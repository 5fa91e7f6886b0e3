package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/relay"
	"github.com/musterhq/muster/server/auth"
)

// RelaySettings lists the settings of `muster relay`.
func RelaySettings() []Setting {
	return append([]Setting{
		{Section: "Relay", Key: "relay_id", Help: "the relay's stable name, which must be the ID of its certificate (default relay-HOSTNAME)"},
		{Key: "servers", Help: ServersHelp + " (default: from join_token)"},
		{Key: "join_token", Help: "join token, exchanged for an upstream and downstream certificate that is stored in data_dir and renewed"},
		{Key: "spiffe_socket", Help: spiffeHelp + " for upstream and downstream"},
		{Key: "groups", Help: "groups to serve, by id or name, separated by commas (default: all that match selector)"},
		{Key: "selector", Help: "labels that a group must have, such as env=prod,region=eu"},
		{Key: "grpc_clients", Help: "hold the resources of proxyless gRPC clients for every group, not only for groups that have had such a client", Fallback: "false", kind: boolSetting},
		{Key: "data_dir", Help: "directory for the cached configuration of each group (required)"},
		{Section: "Downstream data planes and relays", Key: "xds_addr", Help: "host:port for data planes and downstream relays", Fallback: relay.DefaultAddr},
		{Key: "xds_tls_cert_file", Help: "PEM certificate of the xDS port"},
		{Key: "xds_tls_key_file", Help: "PEM key of the xDS port"},
		{Key: "xds_tls_client_ca_file", Help: "PEM CAs that data planes' certificates must chain to"},
		{Key: "xds_connection_age", Help: "age of a connection at which its data plane is asked to reconnect; 0 is never", Fallback: "0s", kind: durationSetting},
		{Key: "trust_domain", Help: "SPIFFE trust domain of data planes' certificates"},
		{Section: "Upstream", Key: "servers_ca_file", Help: "PEM CAs to trust for the upstream"},
		{Key: "servers_cert_file", Help: "PEM certificate of the relay, spiffe://DOMAIN/relay/ID"},
		{Key: "servers_key_file", Help: "PEM key of the relay"},
		{Key: "compression", Help: "ask the upstream to compress what it sends", Fallback: "true", kind: boolSetting},
		{Key: "manifest_key_file", Help: "PEM file of public Ed25519 keys; each revision must be signed with one of them; empty disables verification"},
		{Key: "cache_key_file", Help: "file with a key of 16 bytes or more that encrypts data_dir (or the key itself in MUSTER_CACHE_KEY)"},
		{Section: "Process", Key: "ops_addr", Help: "host:port for metrics and health, on loopback in plaintext, elsewhere with the certificate of the xDS port; empty disables it"},
		{Key: "ops_profiles", Help: "serve Go's profiles at /debug/pprof/ of ops_addr, which must be on loopback", Fallback: "false", kind: boolSetting},
		{Key: "insecure", Help: "allow plaintext: on loopback addresses for data planes, to any upstream", Fallback: "false", kind: boolSetting},
		{Key: "rebalance_after", Help: "after this long without a connection to a server the relay asks its data planes, once, to try another address; 0 disables this", Fallback: "1m", kind: durationSetting},
		{Key: "shutdown_grace", Help: "how long shutdown waits for data planes to disconnect", Fallback: "5s", kind: durationSetting},
		{Key: "log_level", Help: "debug, info, warn or error", Fallback: "info"},
		{Key: "log_format", Help: "text or json", Fallback: "text"},
	}, storeSettings()...)
}

// RelayCommand returns `muster relay`.
func RelayCommand(a *cmdline.App) *cobra.Command { return relayDaemon(a).cmd }

func relayDaemon(a *cmdline.App) definition {
	var file string
	settings := RelaySettings()
	cmd := &cobra.Command{
		Use:   "relay",
		Short: "Run a relay, which serves groups to any number of data planes over one connection to a server",
		Long: `Run a relay. It receives groups from --servers over one compressed connection and serves
them to data planes like a server, from its own memory and disk: without the upstream, data
planes work, start and reconnect as before. A relay can follow another relay. Each setting
can be set in a file (--config), in the environment or by a flag; a flag takes precedence
over the environment, and the environment over the file.`,
		Example: `  muster relay --relay-id north --servers a:7943,b:7943,c:7943 --groups edge --data-dir /var/lib/muster-relay \
      --servers-ca-file ca.pem --servers-cert-file relay.pem --servers-key-file relay.key \
      --xds-addr 0.0.0.0:7943 --xds-tls-cert-file relay.pem --xds-tls-key-file relay.key \
      --xds-tls-client-ca-file ca.pem --trust-domain example.com
  muster relay --servers 127.0.0.1:7943 --selector env=prod --xds-addr 127.0.0.1:7960 --data-dir ./relay --insecure`,
		Args: cmdline.NoArgs,
	}
	settingFlags(cmd, settings, &file)
	load := checkedLoader(a, settings, &file, checkRelay)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		values, err := loadToRun(a, cmd, load)
		if err != nil {
			return err
		}
		cfg, keeper, err := relayConfig(cmd.Context(), a, valuesOf(values))
		if err != nil {
			return err
		}
		defer reloadOnHangup(a, cmd, cfg.Logger, settings, file, values)()
		return runRelay(a, cmd, cfg, keeper)
	}
	return definition{cmd, settings, load}
}

func relayConfig(ctx context.Context, a *cmdline.App, v settingValues) (cfg relay.Config, keeper *join.Keeper, err error) {
	cfg = relay.Config{
		ID: v["relay_id"], Upstream: v.list("servers"), NoCompression: !v.bool("compression"),
		Groups: v.list("groups"), Addr: v["xds_addr"], OpsAddr: v["ops_addr"], Profiles: v.bool("ops_profiles"), TrustDomain: v["trust_domain"],
		TLS:      auth.TLSFiles{CertFile: v.file(a.Env, "xds_tls_cert_file"), KeyFile: v.file(a.Env, "xds_tls_key_file"), ClientCAFile: v.file(a.Env, "xds_tls_client_ca_file")},
		Insecure: v.bool("insecure"), DataDir: v.file(a.Env, "data_dir"), GRPCClients: v.bool("grpc_clients"),
		Version: a.Version, ShutdownGrace: v.duration("shutdown_grace"),
	}
	cfg.Limits.ConnectionAge = v.duration("xds_connection_age")
	if cfg.RebalanceAfter = v.duration("rebalance_after"); cfg.RebalanceAfter == 0 {
		cfg.RebalanceAfter = -1
	}
	files := bootstrap.TLS{CAFile: v["servers_ca_file"], CertFile: v["servers_cert_file"], KeyFile: v["servers_key_file"]}
	j := joining{token: v["join_token"], socket: v["spiffe_socket"], dir: cfg.DataDir, files: files != bootstrap.TLS{}}
	if (len(cfg.Upstream) == 0 && !j.joins(a.Env)) || cfg.DataDir == "" {
		return cfg, nil, &cmdline.UsageError{Err: fmt.Errorf("servers and data_dir are required"), Try: "muster relay --help"}
	}
	if cfg.ID, err = NodeID(cfg.ID, "relay", 0); err != nil {
		return cfg, nil, err
	}
	if cfg.Logger, err = a.NewLogger(v["log_level"], v["log_format"]); err != nil {
		return cfg, nil, err
	}
	warnOfMissingPorts(cfg.Logger, cfg.Upstream)
	if cfg.Labels, err = cmdline.ParseSelector(v.list("selector")); err != nil {
		return cfg, nil, err
	}
	keeper, err = j.keeper(ctx, a.Env, join.KeeperConfig{
		Role: musterv1.JoinRole_JOIN_ROLE_RELAY, ID: cfg.ID, Servers: cfg.Upstream, Logger: cfg.Logger,
	})
	if err != nil {
		return cfg, nil, err
	}
	if keeper != nil {
		identity, authorities := keeper.Files()
		cfg.Upstream, cfg.UpstreamTLS, cfg.TrustDomain = upstreamOf(keeper), keeper.TLS, keeper.Identity().TrustDomain()
		cfg.TLS = auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities}
		cfg.Keeper, cfg.ForwardJoins = keeper, j.socket == ""
	} else {
		cfg.Disk = disk.New(cfg.DataDir)
		if cfg.UpstreamTLS, cfg.UpstreamInsecure, err = upstreamTLS(a.Env, cfg.Disk, files, cfg.Upstream, cfg.Insecure); err != nil {
			return cfg, nil, err
		}
	}
	if cfg.ManifestKeys, err = readManifestKeys(a.Env, v["manifest_key_file"]); err != nil {
		return cfg, nil, err
	}
	if cfg.CacheKey, err = readCacheKey(a.Env, v["cache_key_file"]); err != nil {
		return cfg, nil, err
	}
	store := storeFlagsOf(v)
	cfg.FailingDependencies = func() []*musterv1.FailingDependency { return append(a.Logs.Failing(), store.failing...) }
	cfg.FallbackStore, err = store.open(a, cfg.ManifestKeys, true, cfg.Insecure || a.Insecure)
	cfg.WriteFallbackStore = cfg.FallbackStore != nil
	return cfg, keeper, err
}

// runRelay runs a relay until the command is interrupted. keeper may be nil.
func runRelay(a *cmdline.App, cmd *cobra.Command, cfg relay.Config, keeper *join.Keeper) error {
	r, err := relay.New(cfg)
	if err != nil {
		try := cmd.CommandPath() + " --help"
		if !cfg.Insecure && !cfg.TLS.Enabled() {
			try = "--xds-tls-cert-file, --xds-tls-key-file and --xds-tls-client-ca-file; or --insecure, for plaintext on loopback"
		}
		return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: try}
	}
	r.Metrics().MustRegister(&a.Logs)
	a.Say("Relay %s on %s, upstream %s. Ctrl-C stops it.", cfg.ID, r.Addr(), strings.Join(cfg.Upstream, ", "))
	if err := renewing(cmd.Context(), keeper, r.Run); err != nil {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
	}
	return nil
}

// upstreamTLS reads the certificate for a connection upstream. Without one the connection is in
// plaintext, which needs a loopback address or insecure.
func upstreamTLS(env cmdline.Env, d *disk.Disk, files bootstrap.TLS, servers []string, insecure bool) (func() (*tls.Config, error), bool, error) {
	config, err := dataPlaneTLSFor(env, files, d)
	if err != nil || config != nil {
		return config, false, err
	}
	for _, s := range servers {
		if host, _, _ := net.SplitHostPort(s); !failover.Loopback(host) && !insecure {
			return nil, false, &cmdline.UsageError{
				Err: fmt.Errorf("the connection to %s would be in plaintext", s),
				Try: "--servers-ca-file, --servers-cert-file and --servers-key-file; or --insecure if you mean it",
			}
		}
	}
	return nil, true, nil
}
