package daemon

import (
	"cmp"
	"context"
	"errors"
	"net"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/debugsocket"
	"github.com/musterhq/muster/cmd/muster/supervisor"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/agent"
	"github.com/musterhq/muster/extension/builtin"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/gctune"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/nodewatch"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/relay"
)

// AgentCommand returns `muster agent`.
func AgentCommand(a *cmdline.App) *cobra.Command { return agentDaemon(a).cmd }

func agentDaemon(a *cmdline.App) definition {
	var file string
	var cfg relay.Config
	var f planeFlags
	var e agentEnvoy
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run a local relay for one Envoy, to survive control plane outages, and optionally the Envoy",
		Long: `Run an agent: a relay for one group, on the loopback address of one Envoy. It caches the
last configuration on disk, so that Envoy can start and serve while the control plane is
unreachable. It connects with the data plane's own certificate. It also runs the plugins
that Envoy cannot run alone.

With --envoy the agent also supervises Envoy: it restarts Envoy when it exits, and performs
a hot restart when the binary is replaced. On SIGTERM it fails readiness, waits for
--shutdown-delay, and drains Envoy. Arguments after -- are passed to Envoy; if it cannot
start with them, the agent exits. Without --envoy, start an Envoy with the same --node-id
yourself; the flags that configure Envoy are then those of "muster bootstrap envoy".

Each flag can also be set in a file (--config); a flag takes precedence.`,
		Example: `  muster agent --join-token "$(cat token)" --data-dir /var/lib/muster-agent --envoy /usr/bin/envoy -- --concurrency 2
  muster agent --config /etc/muster-agent/agent.yaml
  muster agent -g edge --servers a:7943,b:7943 --data-dir /var/lib/muster-agent --node-id gw-1 \
      --servers-ca-file ca.pem --servers-cert-file dp.pem --servers-key-file dp.key
  muster bootstrap envoy -g edge --node-id gw-1 --servers 127.0.0.1:7943 \
      --agent-socket /var/lib/muster-agent/agent.sock > envoy.yaml`,
		Args: func(cmd *cobra.Command, args []string) error {
			if (e.path != "" || file != "") && cmd.ArgsLenAtDash() == 0 {
				return nil
			}
			return cmdline.NoArgs(cmd, args)
		},
	}
	fl := cmd.Flags()
	e.add(fl)
	fl.StringSliceVar(&cfg.Upstream, "servers", nil, ServersHelp+" (default: from the join token)")
	fl.StringVar(&cfg.Addr, "xds-addr", relay.DefaultAddr, "loopback host:port, or unix:PATH, for an Envoy that you start yourself; unused with --envoy")
	fl.StringVar(&cfg.DataDir, "data-dir", "", "directory for the cached configuration (required)")
	fl.StringVar(&cfg.OpsAddr, "ops-addr", "", "host:port for readiness and metrics, in plaintext and without authentication; empty disables it")
	fl.StringVar(&f.manifestFile, "manifest-key-file", "", "PEM file of public keys; each revision must be signed with one of them")
	f.add(a, cmd, "envoy")
	settings := append(boundSettings(fl),
		Setting{Key: envoyArgsKey, Help: "list of further arguments for Envoy; on the command line they follow --", bound: true})
	configFlag(cmd, &file, "")
	// An agent does not use the global flag of this name, so it would be ignored.
	fl.Func("addr", "", func(string) error {
		return errors.New("an agent's flag is --xds-addr; see " + manual.URL("CHANGELOG.md#removed-names"))
	})
	_ = fl.MarkHidden("addr")
	load := func(cmd *cobra.Command) ([]resolved, error) {
		values, err := loadIntoFlags(a, cmd, settings, file)
		if err != nil {
			return values, err
		}
		e.args = values[len(values)-1].items
		return values, cmp.Or(checkAgentAddr(cfg.Addr), e.complete(fl, cfg.OpsAddr), f.check(a, valuesOf(values)))
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		values, err := loadToRun(a, cmd, load)
		if err != nil {
			return err
		}
		if e.path == "" && len(args) > 0 {
			return cmdline.Usagef("arguments after -- need --envoy")
		}
		if (len(cfg.Upstream) == 0 && !f.joining(cfg.DataDir).joins(a.Env)) || cfg.DataDir == "" {
			return &cmdline.UsageError{Err: cmdline.Usagef("--servers and --data-dir are required; a join token can replace --servers"), Try: "muster agent --help"}
		}
		p, err := f.settings(a, cmd, "envoy", cfg.Upstream, cfg.DataDir, false)
		if err != nil {
			return err
		}
		cfg.Upstream, cfg.Keeper, cfg.Disk = p.servers, p.keeper, p.disk
		cfg.Groups, cfg.ID, cfg.Version, cfg.Logger = []string{p.group}, p.nodeID, a.Version, p.log
		cfg.UpstreamTLS, cfg.UpstreamInsecure, cfg.Insecure = p.tls, p.insecure, true
		cfg.DataDir, cfg.CacheKey, cfg.ManifestKeys, cfg.FallbackStore = a.Env.Path(cfg.DataDir), p.cacheKey, p.manifestKeys, p.store
		cfg.Agent, cfg.RebalanceAfter = true, -1 // there is no other address to try
		defer reloadOnHangup(a, cmd, cfg.Logger, settings, file, values)()
		defer gctune.Start(gctune.Agent())()
		return runAgent(a, cmd, cfg, p, e)
	}
	return definition{cmd, settings, load}
}

func checkAgentAddr(addr string) error {
	if host, _, err := net.SplitHostPort(addr); !strings.HasPrefix(addr, "unix:") && (err != nil || !failover.Loopback(host)) {
		return cmdline.Usagef("--xds-addr %s is not a loopback host:port or unix:PATH: an agent serves only the local Envoy", addr)
	}
	return nil
}

// runAgent runs the relay, the plugins and perhaps the Envoy.
func runAgent(a *cmdline.App, cmd *cobra.Command, cfg relay.Config, p planeSettings, e agentEnvoy) error {
	nodes, err := nodewatch.New(nodewatch.Config{
		RegistriesFile: p.registriesFile, Logger: cfg.Logger,
		File: dataplane.NodeFile{Dir: cfg.DataDir, Group: p.group, Key: cfg.CacheKey}, Disk: cfg.Disk,
	})
	if err != nil {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid}
	}
	sockets, opsAddr := cfg.DataDir, cfg.OpsAddr
	cfg.OpsAddr = "" // served by agentPorts
	if e.path != "" {
		dir, remove, err := socketDir(cfg.DataDir)
		if err != nil {
			return err
		}
		defer remove()
		// Any route can reach a loopback port, and both of these sockets reveal the group's secrets.
		sockets, cfg.Addr, e.AdminSocket = dir, "unix:"+filepath.Join(dir, "xds.sock"), filepath.Join(dir, "admin.sock")
	}
	var host *extension.Host
	var envoy *supervisor.Supervisor
	cfg.OnSecret = func(name string, secret []byte) error { return host.Apply(name, secret) }
	cfg.UpstreamHealth = func() *musterv1.UpstreamHealth {
		if envoy == nil {
			return nil // the admin interface of an Envoy that others run is not known
		}
		return envoy.UpstreamHealth()
	}
	cfg.FailingDependencies = func() []*musterv1.FailingDependency { return append(failingOf(envoy), host.FailingDependencies()...) }
	r, err := relay.New(cfg)
	if err != nil {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: cmd.CommandPath() + " --help"}
	}
	defer debugsocket.Start(debugsocket.Config{Dir: sockets, Logger: cfg.Logger})()
	host = builtin.New(extension.Env{
		Group: cfg.Groups[0], NodeID: cfg.ID, Logger: cfg.Logger, Metrics: r.Metrics(), Control: r.Conn, Nodes: nodes, Logs: &a.Logs,
		Memory: agentMemory(thisMachine(), debug.SetMemoryLimit(-1)),
	})
	plugins := agent.Start(host)
	defer plugins.Stop() // after the Envoy, whose last requests need them
	given := e.AgentSocket != ""
	e.AgentSocket = cmp.Or(e.AgentSocket, filepath.Join(sockets, "agent.sock"))
	if given {
		e.AgentSocket = a.Env.Path(e.AgentSocket)
	}
	if err := plugins.Listen(e.AgentSocket); err != nil {
		if given {
			return &cmdline.Failure{Err: errors.Join(err, r.Close()), Code: cmdline.ExitInvalid, Try: "another --socket"}
		}
		// The data directory may be read-only, or its path too long for a socket.
		cfg.Logger.Error("the agent cannot run plugins; choose another path with --socket", "error", err)
		e.AgentSocket = ""
	}
	if e.path != "" {
		envoy = e.supervise(a.Env, r, cfg, host)
	}
	ports := agentPorts{log: cfg.Logger}
	defer ports.close()
	if err := ports.open(r, opsAddr, envoy, e.AdminPort); err != nil {
		return &cmdline.Failure{Err: errors.Join(err, r.Close()), Code: cmdline.ExitInvalid, Try: "another port"}
	}
	run := func(ctx context.Context) error { return renewing(ctx, p.keeper, r.Run) }
	if envoy != nil {
		a.Say("Agent %s runs %s. Ctrl-C stops both.", cfg.ID, e.path)
		err = runWithEnvoy(cmd.Context(), run, envoy.Run)
	} else {
		a.Say("Agent %s on %s, upstream %s. Ctrl-C stops it.", cfg.ID, r.Addr(), strings.Join(cfg.Upstream, ", "))
		err = run(cmd.Context())
	}
	if errors.Is(err, supervisor.ErrArguments) {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: "other arguments after --, or in " + envoyArgsKey}
	}
	if err != nil {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
	}
	return nil
}
