package daemon

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/manifest"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/xds"
)

// ServerSettings lists the settings of `muster server`.
func ServerSettings() []Setting {
	store, limits, timing := raftstore.Defaults(), xds.DefaultLimits(), xds.DefaultTiming()
	number := func(key string, fallback int64, help string) Setting {
		return Setting{Key: key, Help: help, Fallback: strconv.FormatInt(fallback, 10), kind: numberSetting}
	}
	duration := func(key string, fallback time.Duration, help string) Setting {
		return Setting{Key: key, Help: help, Fallback: cmdline.ExactDuration(fallback), kind: durationSetting}
	}
	signed := func(s Setting) Setting {
		s.signed = true
		return s
	}
	under := func(section string, s Setting) Setting {
		s.Section = section
		return s
	}
	return append([]Setting{
		{Section: "Server", Key: "server_id", Help: "the server's stable name in the cluster (required)"},
		{Key: "data_dir", Help: "directory for all server data (required)"},
		{Key: "bootstrap", Help: "create a new cluster if data_dir is new and all addresses in servers report that they are not in one", Fallback: "false", kind: boolSetting},
		{Section: "Addresses", Key: "admin_addr", Help: "host:port of the admin API", Fallback: server.DefaultAdminAddr},
		{Key: "console_path_prefix", Help: "path, such as /muster, below which the console is also served, for a proxy that does not remove it"},
		{Key: "xds_addr", Help: "host:port for data planes", Fallback: server.DefaultXDSAddr},
		{Key: "xds_advertise", Help: "host:port that join tokens, data planes and relays get for this server (default: xds_addr, with the host of raft_advertise if that listens on all addresses)"},
		{Key: "raft_addr", Help: "host:port for the other servers; empty runs a single server without a raft port"},
		{Key: "raft_advertise", Help: "address at which the other servers reach this one, if not raft_addr"},
		{Key: "servers", Help: "raft addresses of the cluster that a new server joins, separated by commas; the default port is " + cmdline.RaftPort},
		{Key: "ops_addr", Help: "host:port for metrics and health without a key; empty disables it"},
		{Key: "ops_profiles", Help: "serve Go's profiles at /debug/pprof/ of ops_addr", Fallback: "false", kind: boolSetting},
		{Section: "Keys and certificates", Key: "api_keys_file", Help: "file of hashed API keys, mode 0600, accepted in addition to the cluster's keys (default: api-keys.json in data_dir, created with one key if it is missing)"},
		{Key: "first_api_key_file", Help: "file, mode 0600, to which a new server writes its first admin key; if empty, first-api-key in data_dir, except that a terminal is shown the key"},
		{Key: "oidc_file", Help: "file that configures the OpenID Connect provider for logins and the users' roles, identical on all servers; empty accepts only API keys"},
		{Key: "admin_tls_cert_file", Help: "PEM certificate of the admin port"},
		{Key: "admin_tls_key_file", Help: "PEM key of the admin port"},
		{Key: "admin_tls_client_ca_file", Help: "PEM CAs that client certificates must chain to; empty requires no client certificate"},
		{Key: "xds_tls_cert_file", Help: "PEM certificate of the xDS port"},
		{Key: "xds_tls_key_file", Help: "PEM key of the xDS port"},
		{Key: "xds_tls_client_ca_file", Help: "PEM CAs that data planes' certificates must chain to"},
		{Key: "servers_cert_file", Help: "PEM certificate for connections between servers"},
		{Key: "servers_key_file", Help: "PEM key for connections between servers"},
		{Key: "servers_ca_file", Help: "PEM CAs that the other servers' certificates must chain to"},
		{Key: "trust_domain", Help: "SPIFFE trust domain of data planes' certificates"},
		{Key: "join_token", Help: "join token, exchanged for a certificate for all ports when no certificate files are set"},
		{Key: "spiffe_socket", Help: spiffeHelp + " for all ports without certificate files"},
		{Key: "authority_cert_file", Help: "PEM CA certificate that a new cluster adopts as its built-in CA; servers that have it and its key need no join token"},
		{Key: "authority_key_file", Help: "PEM key of that CA"},
		{Key: "tls_hosts", Help: "additional names and addresses (SANs) for a certificate from the built-in CA, separated by commas"},
		duration("certificate_lifetime", 30*24*time.Hour, "lifetime of certificates from the built-in CA; they are renewed after half of it"),
		{Key: "manifest_key_file", Help: "PEM file of the Ed25519 key that signs each revision for relays, identical on all servers; empty disables signing"},
		{Key: "at_rest_key_file", Help: "age identities, mode 0600, that encrypt the log and the snapshots on disk: the first encrypts, all decrypt (default: at-rest.key in data_dir, created at the first start)"},
		{Key: "at_rest_passphrase_file", Help: "file with a passphrase that encrypts that key file (or the passphrase itself in " + atRestPassphraseEnv + ")"},
		{Key: "at_rest_wrap_command", Help: "command that encrypts that key file from stdin to stdout, as with a KMS; split at spaces, no shell"},
		{Key: "at_rest_unwrap_command", Help: "command that decrypts it again, at each start"},
		{Key: "secrets_file", Help: "file that configures the secret managers to which groups may refer, identical on all servers; empty configures none"},
		{Key: "discovery_hosts", Help: "hosts from which the leader may read the discovery documents of openid-connect, separated by commas, such as id.example.com, *.okta.com or http://keycloak:8080; identical on all servers"},
		{Key: "rollout_webhook_hosts", Help: "hosts that the webhooks of rollout plans and notifications may name, written like discovery_hosts; identical on all servers"},
		{Key: "insecure", Help: "allow plaintext, on loopback addresses", Fallback: "false", kind: boolSetting},

		under("Members of the cluster", duration("promote_after", store.Autopilot.Stabilize, "how long a joined server must keep up before it becomes a voter")),
		number("promote_trailing", int64(store.Autopilot.MaxTrailing), "number of log entries that a server may lag and still count as keeping up"),
		number("remove_dead_min_quorum", int64(store.Autopilot.MinQuorum), "minimum number of voters to keep when removing dead servers; 0 disables removal, otherwise at least 3"),
		duration("remove_dead_after", store.Autopilot.DeadAfter, "how long a server must be unreachable to count as dead"),

		under("Replication and disk", duration("heartbeat_timeout", 0, "how long a follower waits for its leader before it starts an election; 0 is 1s, or less to fit a shorter election_timeout or leader_lease")),
		duration("election_timeout", 0, "how long an election may take; 0 is heartbeat_timeout, and at least 500ms"),
		duration("leader_lease", 0, "how long a leader remains leader without a quorum; 0 is heartbeat_timeout"),
		duration("snapshot_interval", store.SnapshotInterval, "how often to check whether a snapshot is due"),
		number("snapshot_threshold", int64(store.SnapshotThreshold), "log entries after which a snapshot is taken; earlier if they are large"),
		number("trailing_logs", 0, "log entries kept after a snapshot for servers that lag; 0 is 1.25 times snapshot_threshold"),
		signed(duration("disk_timeout", store.DiskTimeout, "how long one write to disk may take before the process exits; negative is no limit")),
		signed(number("min_free_bytes", store.MinFreeBytes, "free bytes below which writes are refused; negative is no limit")),

		under("Data planes", signed(number("xds_connections", int64(limits.Connections), "maximum open connections on the xDS port; negative is no limit, here and below"))),
		signed(number("xds_connections_per_address", int64(limits.ConnectionsPerAddress), "maximum open connections per IP address")),
		signed(number("xds_streams_per_connection", int64(limits.StreamsPerConnection), "maximum open streams per connection")),
		signed(duration("xds_first_message", limits.FirstMessage, "how long a stream may wait before its first request")),
		signed(number("xds_message_size", int64(limits.MessageSize), "maximum size of a data plane's request, in bytes")),
		signed(number("xds_subscriptions", int64(limits.Subscriptions), "maximum number of names that a stream may subscribe to")),
		signed(number("xds_types", int64(limits.Types), "maximum number of types that a stream may subscribe to")),
		signed(number("xds_cold_starts", int64(limits.ColdStarts), "maximum number of initial requests handled concurrently")),
		signed(number("xds_replacements", int64(limits.Replacements), "how many times per minute a stream may be replaced by a newer one with the same node id")),
		signed(duration("xds_connection_age", limits.ConnectionAge, "age of a connection at which its data plane is asked to reconnect; 0 is never")),
		signed(duration("xds_connection_age_grace", limits.ConnectionAgeGrace, "how long its streams may continue after that")),
		signed(duration("xds_keepalive", limits.Keepalive, "how often an idle connection is pinged")),
		signed(duration("xds_min_ping", limits.MinPing, "minimum interval between a data plane's pings; more frequent pings close its connection")),
		duration("xds_gate", timing.Gate, "how long routes wait for the acknowledgement of the clusters they may need"),
		duration("xds_linger", timing.Linger, "how long a gRPC client keeps removed clusters to which it is still subscribed, and Envoy unused shards of API keys and clusters for internal listeners"),
		duration("xds_settle", timing.Settle, "how long a new stream may take to name the resources that the client has, before any are removed"),
		duration("xds_catch_up", timing.CatchUp, "how long a data plane with a newer version waits for the server to catch up"),
		duration("xds_ttl", timing.TTL, "how long clients keep resources that the server does not confirm; 0 is no limit"),
		duration("xds_ack", timing.Ack, "how long a response may stay unacknowledged before the stream is closed"),

		{Section: "Process", Key: "shutdown_grace", Help: "how long shutdown waits for running calls", Fallback: "5s", kind: durationSetting},
		{Key: "log_level", Help: "debug, info, warn or error", Fallback: "info"},
		{Key: "log_format", Help: "text or json", Fallback: "text"},
		{Key: "audit_file", Help: "file to which this server writes its audit records as JSON lines; empty disables it"},
		{Key: "audit_otlp_url", Help: "URL of a collector that receives audit records by OTLP over HTTP, such as https://collector:4318; empty disables it"},
		{Key: "audit_otlp_headers_file", Help: "file of HTTP headers for that collector, one per line"},
	}, backupSettings()...)
}

// serverConfig turns resolved settings into a configuration. A new server gets a
// first API key, which is returned and must be kept by keepFirstKey.
func serverConfig(a *cmdline.App, v settingValues) (cfg server.Config, firstKey string, err error) {
	if v["data_dir"] == "" || v["server_id"] == "" {
		return server.Config{}, "", &cmdline.UsageError{Err: fmt.Errorf("data_dir and server_id are required"), Try: "muster config print"}
	}
	logger, err := a.NewLogger(v["log_level"], v["log_format"])
	if err != nil {
		return server.Config{}, "", err
	}
	dir := a.Env.Path(v["data_dir"])
	keys, keysFile, firstKey, err := readAPIKeys(v.file(a.Env, "api_keys_file"), dir, v["join_token"] != "", v.bool("bootstrap"))
	if err != nil {
		return server.Config{}, "", err
	}
	manifestKey, err := readManifestKey(v.file(a.Env, "manifest_key_file"))
	if err != nil {
		return server.Config{}, "", err
	}
	wrapper, err := atRestWrapper(a.Env, v)
	if err != nil {
		return server.Config{}, "", err
	}
	backups, err := backupConfig(a, v)
	if err != nil {
		return server.Config{}, "", err
	}
	cfg = serverValues(a.Env, v)
	cfg.Backups, cfg.ManifestKey, cfg.AtRestWrapper, cfg.Keys, cfg.KeysFile = backups, manifestKey, wrapper, keys, keysFile
	cfg.Version, cfg.Logger, cfg.Fatal = a.Version, logger, a.Env.ServerFatal
	return cfg, firstKey, nil
}

// serverValues returns the part of a configuration that needs no file to be read.
func serverValues(env cmdline.Env, v settingValues) server.Config {
	return server.Config{
		AtRestKeyFile: v.file(env, "at_rest_key_file"),
		SecretsFile:   v.file(env, "secrets_file"),
		AuditFile:     v.file(env, "audit_file"),
		ServerID:      v["server_id"],
		DataDir:       v.file(env, "data_dir"),
		AdminAddr:     v["admin_addr"],
		XDSAddr:       v["xds_addr"],
		RaftAddr:      v["raft_addr"],
		RaftAdvertise: v["raft_advertise"],
		Join:          cmdline.WithPort(v.list("servers"), cmdline.RaftPort),
		OpsAddr:       v["ops_addr"],
		Profiles:      v.bool("ops_profiles"),
		Bootstrap:     v.bool("bootstrap"),
		OIDCFile:      v.file(env, "oidc_file"),
		AdminTLS:      auth.TLSFiles{CertFile: v.file(env, "admin_tls_cert_file"), KeyFile: v.file(env, "admin_tls_key_file"), ClientCAFile: v.file(env, "admin_tls_client_ca_file")},
		XDSTLS:        auth.TLSFiles{CertFile: v.file(env, "xds_tls_cert_file"), KeyFile: v.file(env, "xds_tls_key_file"), ClientCAFile: v.file(env, "xds_tls_client_ca_file")},
		RaftTLS:       raftstore.TLSFiles{CertFile: v.file(env, "servers_cert_file"), KeyFile: v.file(env, "servers_key_file"), CAFile: v.file(env, "servers_ca_file")},
		TrustDomain:   v["trust_domain"],
		Insecure:      v.bool("insecure"),
		XDSAdvertise:  v["xds_advertise"],
		JoinToken:     v["join_token"],
		Hosts:         v.list("tls_hosts"),

		ConsolePathPrefix: v["console_path_prefix"],

		DiscoveryHosts:      v.list("discovery_hosts"),
		RolloutWebhookHosts: v.list("rollout_webhook_hosts"),
		Autopilot: raftstore.Autopilot{
			Stabilize:   v.duration("promote_after"),
			MaxTrailing: uint64(v.number("promote_trailing")),
			MinQuorum:   uint(v.number("remove_dead_min_quorum")),
			DeadAfter:   v.duration("remove_dead_after"),
		},
		HeartbeatTimeout:  v.duration("heartbeat_timeout"),
		ElectionTimeout:   v.duration("election_timeout"),
		LeaderLease:       v.duration("leader_lease"),
		SnapshotInterval:  v.duration("snapshot_interval"),
		SnapshotThreshold: uint64(v.number("snapshot_threshold")),
		TrailingLogs:      uint64(v.number("trailing_logs")),
		DiskTimeout:       v.duration("disk_timeout"),
		MinFreeBytes:      v.number("min_free_bytes"),
		XDSLimits: xds.Limits{
			Connections:           int(v.number("xds_connections")),
			ConnectionsPerAddress: int(v.number("xds_connections_per_address")),
			StreamsPerConnection:  int(v.number("xds_streams_per_connection")),
			FirstMessage:          v.duration("xds_first_message"),
			MessageSize:           int(v.number("xds_message_size")),
			Subscriptions:         int(v.number("xds_subscriptions")),
			Types:                 int(v.number("xds_types")),
			ColdStarts:            int(v.number("xds_cold_starts")),
			Replacements:          int(v.number("xds_replacements")),
			ConnectionAge:         v.duration("xds_connection_age"),
			ConnectionAgeGrace:    v.duration("xds_connection_age_grace"),
			Keepalive:             v.duration("xds_keepalive"),
			MinPing:               v.duration("xds_min_ping"),
		},
		XDSTiming: xds.Timing{
			Gate:    v.duration("xds_gate"),
			Linger:  v.duration("xds_linger"),
			Settle:  v.duration("xds_settle"),
			CatchUp: v.duration("xds_catch_up"),
			TTL:     v.duration("xds_ttl"),
			Ack:     v.duration("xds_ack"),
		},
		AuthorityCertFile:   v.file(env, "authority_cert_file"),
		AuthorityKeyFile:    v.file(env, "authority_key_file"),
		CertificateLifetime: v.duration("certificate_lifetime"),
		ShutdownGrace:       v.duration("shutdown_grace"),

		AuditOTLP:            v["audit_otlp_url"],
		AuditOTLPHeadersFile: v.file(env, "audit_otlp_headers_file"),
	}
}

// readAPIKeys reads the file of API keys. It creates a missing one only in the data directory: a file
// that is named should have the same keys as on the other servers. A server that joins with a token, or
// has done so, needs none: the cluster has keys.
func readAPIKeys(named, dir string, joins, founds bool) (keys *auth.Keys, file, first string, err error) {
	if named != "" {
		list, err := auth.ReadKeys(named)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, "", "", &cmdline.UsageError{Err: fmt.Errorf("api_keys_file: %s does not exist", named),
				Try: "the file of another server; or no api_keys_file, which creates one in data_dir"}
		}
		return auth.NewKeys(list...), named, "", err
	}
	file = filepath.Join(dir, "api-keys.json")
	list, err := auth.ReadKeys(file)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := join.Read(filepath.Join(dir, "tls")); joins || (err == nil && !founds) {
			return auth.NewKeys(), file, "", nil
		}
		first = auth.GenerateKey()
		return auth.NewKeys(auth.NewKey(auth.FirstKeyName, auth.RoleAdmin, first)), file, first, nil
	}
	return auth.NewKeys(list...), file, "", err
}

// keepFirstKey stores the hash of the first key in keysFile, and hands the key over: in secretFile, or if that is
// empty on a terminal or in a file beside keysFile. Call it once the start can no longer fail, because the key is handed over only once.
func keepFirstKey(a *cmdline.App, keysFile, secretFile, secret string) error {
	if secret == "" {
		return nil
	}
	if secretFile == "" && !a.Env.StderrTTY { // others read logs
		secretFile = filepath.Join(filepath.Dir(keysFile), "first-api-key")
	}
	if secretFile != "" { // first, so that a failure leaves no key that nobody has
		if err := atomicfile.Write(secretFile, []byte(secret+"\n"), 0o600); err != nil {
			return fmt.Errorf("first_api_key_file: %w", err)
		}
	}
	if err := auth.WriteKeys(keysFile, []auth.Key{auth.NewKey(auth.FirstKeyName, auth.RoleAdmin, secret)}); err != nil {
		return err
	}
	if secretFile != "" {
		a.Say("The first API key is in %s.", secretFile)
	} else {
		a.Say("The first API key, shown once and stored only as a hash in %s:\n  %s", keysFile, secret)
	}
	a.Say("It administers the whole cluster and never expires. Replace it: %s", manual.URL("docs/operate/access.md#the-first-admin-key"))
	return nil
}

// readManifestKey reads the key that signs revisions; nil when no file is named.
func readManifestKey(file string) (ed25519.PrivateKey, error) {
	if file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the manifest key: %w", err)
	}
	key, err := manifest.ParsePrivateKey(text)
	if err != nil {
		return nil, cmdline.Usagef("%s: %s", file, err)
	}
	return key, nil
}

// file is where the file lies that a setting names; empty stays empty.
func (v settingValues) file(env cmdline.Env, key string) string {
	if v[key] == "" {
		return ""
	}
	return env.Path(v[key])
}

// KeyFile returns the file of API keys of the server that a configuration file, the environment and the flags
// of cmd describe. With inDataDir it ignores the setting api_keys_file.
func KeyFile(env cmdline.Env, cmd *cobra.Command, config string, inDataDir bool) (string, error) {
	resolved, err := resolve(env, cmd, ServerSettings(), config)
	if err != nil {
		return "", err
	}
	v := valuesOf(resolved)
	if file := v.file(env, "api_keys_file"); file != "" && !inDataDir {
		return file, nil
	}
	if v["data_dir"] == "" {
		return "", cmdline.Usagef("%s sets neither data_dir nor api_keys_file", config)
	}
	dir := env.Path(v["data_dir"])
	if _, err := os.Stat(dir); err != nil {
		return "", &cmdline.Failure{Err: fmt.Errorf("the server's data directory: %w", err), Code: cmdline.ExitNotFound}
	}
	return filepath.Join(dir, "api-keys.json"), nil
}
