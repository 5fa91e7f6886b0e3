package cli

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/supervisor"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/relay"
)

// agentEnvoy are the flags of the Envoy that an agent runs.
type agentEnvoy struct {
	path, socket                   string
	listenAddress                  string
	httpPort, httpsPort, adminPort int
}

func (e *agentEnvoy) add(fl *pflag.FlagSet) {
	fl.StringVar(&e.path, "envoy", "", "path of the Envoy binary to run; empty runs none")
	fl.StringVar(&e.socket, "socket", "", "Unix socket on which the Envoy calls plugins, accessible to the agent's user and group (default agent.sock in --data-dir)")
	fl.StringVar(&e.listenAddress, "listen-address", "", "address on which Envoy listens (default: all IPv4 and IPv6 addresses)")
	fl.IntVar(&e.httpPort, "http-port", 0, "the Envoy's HTTP port (default 9080)")
	fl.IntVar(&e.httpsPort, "https-port", 0, "the Envoy's HTTPS port (default 9443)")
	fl.IntVar(&e.adminPort, "admin-port", 9901, "port of the Envoy's admin interface, on 127.0.0.1; 0 picks a free port")
}

// runWithEnvoy runs an agent and its Envoy until the command is interrupted or the agent fails.
func (a *app) runWithEnvoy(cmd *cobra.Command, r *relay.Relay, cfg relay.Config, keeper *join.Keeper, e agentEnvoy, args []string) error {
	envoy := bootstrap.Envoy{
		Group: cfg.Groups[0], NodeID: cfg.ID, Servers: []string{r.Addr().String()}, AgentSocket: e.socket,
		ListenAddress: e.listenAddress, HTTPPort: e.httpPort, HTTPSPort: e.httpsPort, AdminPort: e.adminPort,
		MaxConnections: bootstrap.DefaultMaxConnections, MaxHeapMB: bootstrap.DefaultMaxHeapMB,
	}
	a.say("Agent %s runs %s. Ctrl-C stops both.", cfg.ID, e.path)
	ctx, stop := context.WithCancel(cmd.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- supervisor.Run(ctx, supervisor.Config{
			Path: a.env.path(e.path), Bootstrap: func(start time.Time) ([]byte, error) { envoy.Started = start; return envoy.YAML() }, Dir: filepath.Clean(cfg.DataDir), Args: args, Output: a.env.Stdout, Logger: cfg.Logger,
		})
		stop() // an agent without its Envoy is of no use
	}()
	err := renewing(ctx, keeper, r.Run)
	stop()
	if err = errors.Join(err, <-ended); err != nil {
		return &failure{err: err, code: exitUnavailable}
	}
	return nil
}
