package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/debugsocket"
	"github.com/musterhq/muster/cmd/muster/internal/handover"
	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/wire"
)

// handoverDrainTime is APISIX's worker_shutdown_timeout. It can be long, because nobody waits for a replaced process.
const handoverDrainTime = 240 * time.Second

// GatewayCommand returns `muster gateway`.
func GatewayCommand(a *cmdline.App) *cobra.Command {
	cmd := gatewayDaemon(a).cmd
	cmd.AddCommand(gatewayReloadCommand(a))
	return cmd
}

func gatewayDaemon(a *cmdline.App) definition {
	var file string
	var cfg gateway.Config
	var f planeFlags
	var labels map[string]string
	var limits planeLimits
	cmd := &cobra.Command{
		Use:   "gateway",
		Short: "Run the embedded gateway as a data plane of a group",
		Long: `Run muster's embedded gateway, a data plane that needs no Envoy and no agent. It subscribes
to the group at --servers, and with --data-dir starts from the last good configuration when
no server is reachable. It writes the access log to stdout.

Each flag can also be set in a file (--config); a flag takes precedence. SIGUSR2 restarts the
gateway without losing a request; see muster gateway reload.`,
		Example: `  muster gateway -g default --servers 127.0.0.1:7943
  muster gateway --config /etc/muster/gateway.yaml
  muster gateway -g edge --servers a:7943,b:7943 --data-dir /var/lib/muster-gateway \
      --servers-ca-file ca.pem --servers-cert-file dp.pem --servers-key-file dp.key`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringSliceVar(&cfg.Servers, "servers", []string{"127.0.0.1:7943"}, ServersHelp+" (default: from the join token, else 127.0.0.1:7943)")
	fl.Lookup("servers").DefValue = "[]" // or --help would give a second default
	fl.StringVar(&cfg.HTTPAddr, "http-addr", ":9080", "HTTP listen address; empty disables it")
	fl.StringVar(&cfg.HTTPSAddr, "https-addr", ":9443", "HTTPS listen address; empty disables it")
	fl.StringVar(&cfg.StatusAddr, "ops-addr", "127.0.0.1:7085", "host:port for /readyz, /livez, /status and /metrics; empty disables it")
	fl.BoolVar(&cfg.RequireRevision, "require-revision", false, "fail readiness until the gateway has the group's first revision or a later one")
	fl.DurationVar(&cfg.ShutdownDelay, "shutdown-delay", 0, "how long the gateway keeps accepting connections after SIGTERM while readiness fails")
	fl.DurationVar(&cfg.DrainTimeout, "drain-time", 10*time.Second, "how long open requests may continue at shutdown or after their listener is removed; if set, it also replaces the 4 minutes after a reload")
	fl.StringVar(&cfg.CacheDir, "data-dir", "", "directory for the last good configuration and a join token's certificate; empty disables the cache")
	fl.StringVar(&cfg.LogDir, "log-dir", "", "directory for the file-logger plugin's files; empty writes them to stdout")
	fl.StringVar(&f.manifestFile, "fallback-store-manifest-key-file", "", "PEM file of public keys; configurations in the fallback store must be signed with one of them")
	fl.BoolVar(&cfg.WriteFallbackStore, "fallback-store-write", false, "write the active configuration to the fallback store, as a backup gateway")
	fl.BoolVar(&f.store.plaintext, "fallback-store-plaintext", false, storePlaintextHelp)
	metricsFlags(fl, &cfg.MetricsIdleTime, &cfg.MetricsMaxSeries, "how long a series of request metrics is kept without a request, if its consumer is not one of the group")
	limits.add(fl)
	LabelFlag(fl, &labels)
	f.add(a, cmd, "gateway")
	settings := boundSettings(fl)
	for i, s := range settings {
		settings[i].emptyDisables = s.Key == "http_addr" || s.Key == "https_addr" || s.Key == "ops_addr"
	}
	configFlag(cmd, &file, "")
	successor := fl.Bool(handover.Flag, false, "take over from the gateway that has started this process")
	_ = fl.MarkHidden(handover.Flag)
	load := func(cmd *cobra.Command) ([]resolved, error) {
		values, err := loadIntoFlags(a, cmd, settings, file)
		if err != nil {
			return values, err
		}
		if cfg.WriteFallbackStore && f.store.where == "" {
			return values, cmdline.Usagef("--fallback-store-write needs --fallback-store")
		}
		return values, cmp.Or(checkShutdownFlags(cfg.ShutdownDelay, cfg.DrainTimeout), checkMetricsFlags(cfg.MetricsIdleTime, cfg.MetricsMaxSeries),
			limits.check(), f.check(a, valuesOf(values)))
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		process, err := handover.Open(*successor)
		if err != nil {
			return cmdline.Usagef("%s", err)
		}
		defer func() { process.Close(err) }()
		values, err := loadToRun(a, cmd, load)
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("servers") && f.joining(cfg.CacheDir).joins(a.Env) {
			cfg.Servers = nil // the token names them, or they are stored with the certificate
		}
		if !cmd.Flags().Changed("drain-time") {
			cfg.HandoverDrainTimeout = handoverDrainTime
		}
		p, err := f.settings(a, cmd, "gateway", cfg.Servers, cfg.CacheDir, cfg.WriteFallbackStore)
		if err != nil {
			return err
		}
		cfg.Servers = p.servers
		if p.keeper != nil {
			cfg.CurrentServers, cfg.DialOptions = p.keeper.Servers, []grpc.DialOption{p.keeper.DialOption()}
		}
		cfg.Disk, cfg.RegistriesFile = p.disk, p.registriesFile
		cfg.Group, cfg.NodeID, cfg.Version, cfg.Logger = p.group, p.nodeID, a.Version, p.log
		cfg.AccessLog, cfg.Logs = a.Env.Stdout, &a.Logs
		if len(labels) > 0 {
			cfg.Metadata = map[string]any{wire.MetadataLabels: node.LabelMetadata(labels)}
		}
		cfg.RenewTLS, cfg.Insecure, cfg.CacheKey, cfg.FallbackStore = p.tls, p.insecure, p.cacheKey, p.store
		cfg.Failing = f.store.failing
		if cfg.CacheDir != "" {
			cfg.CacheDir = a.Env.Path(cfg.CacheDir)
		}
		if cfg.LogDir != "" {
			cfg.LogDir = a.Env.Path(cfg.LogDir)
		}
		cfg.MaxHeapMB, cfg.MaxConnections = limits.on(thisMachine(), p.log)
		defer limitMemory(a.Env, cfg)()
		defer reloadOnHangup(a, cmd, cfg.Logger, settings, file, values)()
		g, err := process.NewGateway(cfg)
		if err != nil {
			return cmdline.Usagef("%s", err)
		}
		if cfg.CacheDir != "" {
			defer debugsocket.Start(debugsocket.Config{Dir: cfg.CacheDir, Logger: cfg.Logger, TookOver: process.TookOver()})()
		}
		a.Say("Gateway %s of group %s. Ctrl-C stops it.", cfg.NodeID, cfg.Group)
		run := func(ctx context.Context) error {
			defer context.AfterFunc(ctx, func() { a.Stopping(context.Cause(ctx)) })() // ctx also ends at a handover
			return renewing(ctx, p.keeper, g.Run)
		}
		if err := process.Run(cmd.Context(), run); err != nil && cmd.Context().Err() == nil {
			return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
		}
		return nil
	}
	return definition{cmd, settings, load}
}

// dataPlaneTLSFor returns a function that reads a data plane's or relay's certificate. It is
// called for each connection, so that renewed files are used, unless their disk hangs. nil if no file is named.
func dataPlaneTLSFor(env cmdline.Env, f bootstrap.TLS, d *disk.Disk) (func() (*tls.Config, error), error) {
	if f == (bootstrap.TLS{}) {
		return nil, nil
	}
	if f.CAFile == "" || f.CertFile == "" || f.KeyFile == "" {
		return nil, cmdline.Usagef("--servers-ca-file, --servers-cert-file and --servers-key-file must be set together")
	}
	caFile, certFile, keyFile := env.Path(f.CAFile), env.Path(f.CertFile), env.Path(f.KeyFile)
	read := func() (*tls.Config, error) {
		pem, err := os.ReadFile(caFile)
		if err != nil {
			return nil, fmt.Errorf("read --servers-ca-file: %w", err)
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return nil, cmdline.Usagef("%s contains no PEM certificate", f.CAFile)
		}
		cert, err := tls.LoadX509KeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("read --servers-cert-file: %w", err)
		}
		return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots, Certificates: []tls.Certificate{cert}}, nil
	}
	first, err := read()
	if err != nil {
		return nil, err
	}
	var last atomic.Pointer[tls.Config]
	last.Store(first)
	files := d.Files()
	return func() (*tls.Config, error) {
		err := files.Do(func() error {
			config, err := read()
			if err == nil {
				last.Store(config)
			}
			return err
		})
		if err != nil && !errors.Is(err, disk.ErrHung) {
			return nil, err
		}
		return last.Load().Clone(), nil
	}, nil
}
