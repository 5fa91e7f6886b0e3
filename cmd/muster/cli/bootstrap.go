package cli

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/internal/atomicfile"
)

func bootstrapCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bootstrap",
		Short: "Print the configuration file with which an Envoy or a gRPC client starts",
		Long: `Print the bootstrap file of an Envoy that you run yourself, or of a gRPC client: the
configuration that tells it where the servers are. This command creates nothing; a new
cluster is created by "muster server --bootstrap".`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(bootstrapEnvoyCommand(a), bootstrapGRPCCommand(a))
	return cmd
}

func bootstrapEnvoyCommand(a *cmdline.App) *cobra.Command {
	var e bootstrap.Envoy
	var token, dir string
	var tls bootstrap.TLS
	cmd := &cobra.Command{
		Use:   "envoy",
		Short: "Print an Envoy bootstrap (Envoy 1.38.4, 1.39.1 or newer)",
		Long: `Print the bootstrap of an Envoy of the group. The command asks the servers for their xDS
ports, unless --servers is set; for a server that does not respond it assumes the admin
port plus 500.

Envoy accepts --max-connections at a time and refuses requests when its memory reaches
--max-heap, so that it does not run out of memory or file descriptors. Start it with an
open file limit (ulimit -n) of at least twice the connections.

On Linux, --ttl-guard keeps routes away from --admin-port. For an Envoy on another system,
set --ttl-guard=false and use --admin-socket.

Envoy reads the certificate files in a bootstrap only once. With --sds-dir the command
writes two more files there, through which Envoy reloads the certificate and the CA when
new files are renamed into place. Run it on Envoy's machine, or copy the directory there.

With --join-token the command needs no API key: the token identifies the servers and the
group, and is exchanged for a certificate that is stored in --data-dir. Run it as Envoy's
user. Running it again renews the certificate after half of its lifetime, and Envoy reloads
it.`,
		Example: `  muster bootstrap envoy -g edge > envoy.yaml && envoy -c envoy.yaml
  muster bootstrap envoy --join-token "$(cat token)" --data-dir /var/lib/envoy > envoy.yaml
  muster bootstrap envoy -g edge --sotw --http-addr :9081 --https-addr :9444 --admin-port 9902
  muster bootstrap envoy -g edge --servers a.example.com:7943,b.example.com:7943 \
      --servers-ca-file /tls/ca.pem --servers-cert-file /tls/dp.pem --servers-key-file /tls/dp.key \
      --sds-dir /etc/envoy/muster > /etc/envoy/envoy.yaml`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&e.NodeID, "node-id", "", "the data plane's id (default envoy-HOSTNAME, with the port when --http-addr is given)")
	daemon.EnvoyFlags(fl, &e)
	fl.StringVar(&e.AdminSocket, "admin-socket", "", "Unix socket for Envoy's admin interface instead of --admin-port; only Envoy's user can connect")
	fl.StringVar(&e.AgentSocket, "agent-socket", "", "the --socket of this Envoy's agent, for plugins that Envoy cannot run alone")
	fl.StringVar(&tls.SDSDir, "sds-dir", "", "directory, as Envoy sees it, for files that let Envoy reload a renewed certificate")
	fl.StringVar(&token, "join-token", "", "join token, exchanged for a certificate (with --data-dir also env "+daemon.JoinTokenEnv+")")
	fl.StringVar(&dir, "data-dir", "", "directory for the certificate of --join-token (default muster-NODE_ID)")
	serverFlags(cmd, &e.Servers, &tls)
	a.GroupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		t, err := a.Target()
		if err != nil {
			return err
		}
		e.Group, e.Servers = t.Group, cmdline.WithPort(e.Servers, cmdline.XDSPort)
		if err := daemon.CheckEnvoyFlags(fl, e); err != nil {
			return err
		}
		if e.AdminSocket != "" && fl.Changed("admin-port") {
			return cmdline.Usagef("both --admin-socket and --admin-port are set: use only one")
		}
		if e.NodeID, err = daemon.NodeID(e.NodeID, "envoy", e.HTTPPort); err != nil {
			return err
		}
		// The variable alone may be meant for the agent beside this Envoy.
		if fl.Changed("join-token") || dir != "" {
			if err := daemon.JoinEnvoy(cmd.Context(), a, token, dir, &e, &tls); err != nil {
				return err
			}
		}
		if e.Servers, err = xdsServers(cmd.Context(), a, t, e.Servers, tls); err != nil {
			return err
		}
		if tls != (bootstrap.TLS{}) {
			e.TLS = &tls
		}
		out, err := e.YAML()
		if err != nil {
			return cmdline.Usagef("%s", err)
		}
		files, err := e.SDSFiles()
		if err != nil {
			return cmdline.Usagef("%s", err)
		}
		if err := writeFiles(a.Env, tls.SDSDir, files); err != nil {
			return err
		}
		if e.TLS != nil && len(files) == 0 {
			a.Say("Envoy reads this certificate only when it starts; with --sds-dir it reloads renewed ones.")
		}
		_, err = a.Env.Stdout.Write(out)
		return err
	}
	return cmd
}

// writeFiles writes files into a directory, each atomically.
func writeFiles(env cmdline.Env, dir string, files map[string][]byte) error {
	if len(files) == 0 {
		return nil
	}
	dir = env.Path(dir)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for name, text := range files {
		if err := atomicfile.Write(filepath.Join(dir, name), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

func bootstrapGRPCCommand(a *cmdline.App) *cobra.Command {
	var g bootstrap.GRPC
	var tls bootstrap.TLS
	cmd := &cobra.Command{
		Use:   "grpc",
		Short: "Print the bootstrap of proxyless gRPC clients and servers",
		Long: `Print the bootstrap of a process with gRPC clients that call xds:///SERVICE, or with
xDS-enabled gRPC servers. Set GRPC_XDS_BOOTSTRAP to the name of the file. The default
xDS address is the host of the admin address with the port that the server reports.

Of several addresses a client uses the first that it reaches; grpc-js uses only the
first, and grpc-go receives no changes after it returns to an earlier one. One DNS name
for all servers avoids both.`,
		Example: `  muster bootstrap grpc -g edge > xds.json && GRPC_XDS_BOOTSTRAP=xds.json ./client
  muster bootstrap grpc -g edge --node-id checkout-1 --zone eu-1a
  muster bootstrap grpc -g edge --servers muster.example.com:7943 \
      --servers-ca-file ca.pem --servers-cert-file dp.pem --servers-key-file dp.key`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&g.NodeID, "node-id", "", "the process's id (default grpc-HOSTNAME)")
	daemon.LabelFlag(fl, &g.Labels)
	fl.StringVar(&g.Region, "region", "", "region of the process")
	fl.StringVar(&g.Zone, "zone", "", "zone of the process")
	fl.StringVar(&g.SubZone, "sub-zone", "", "sub-zone of the process")
	serverFlags(cmd, &g.Servers, &tls)
	a.GroupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		t, err := a.Target()
		if err != nil {
			return err
		}
		g.Group, g.Servers = t.Group, cmdline.WithPort(g.Servers, cmdline.XDSPort)
		if g.NodeID, err = daemon.NodeID(g.NodeID, "grpc", 0); err != nil {
			return err
		}
		if g.Servers, err = xdsServers(cmd.Context(), a, t, g.Servers, tls); err != nil {
			return err
		}
		if tls != (bootstrap.TLS{}) {
			g.TLS = &tls
		}
		out, err := g.JSON()
		if err != nil {
			return cmdline.Usagef("%s", err)
		}
		_, err = a.Env.Stdout.Write(out)
		return err
	}
	return cmd
}

// serverFlags adds the flags for a data plane's connection to the servers.
func serverFlags(cmd *cobra.Command, servers *[]string, tls *bootstrap.TLS) {
	fl := cmd.Flags()
	fl.StringSliceVar(servers, "servers", nil, daemon.ServersHelp)
	fl.StringVar(&tls.CAFile, "servers-ca-file", "", "PEM CAs to trust for the servers")
	fl.StringVar(&tls.CertFile, "servers-cert-file", "", "PEM file of the data plane's certificate")
	fl.StringVar(&tls.KeyFile, "servers-key-file", "", "PEM file of the data plane's key")
}
