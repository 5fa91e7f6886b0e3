package daemon

import (
	"errors"
	"net"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/gctune"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server"
)

// ServerCommand returns `muster server`.
func ServerCommand(a *cmdline.App) *cobra.Command { return serverDaemon(a).cmd }

func serverDaemon(a *cmdline.App) definition {
	var file string
	settings := ServerSettings()
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a server",
		Long: `Run a server. Each setting can be set in a file (--config), in the environment or by a flag;
a flag takes precedence over the environment, and the environment over the file. "muster
config print" lists all settings.`,
		Example: `  muster server --config /etc/muster/server.yaml
  muster server --server-id a --data-dir ./a --bootstrap --insecure`,
		Args: cmdline.NoArgs,
	}
	settingFlags(cmd, settings, &file)
	load := checkedLoader(a, settings, &file, checkServer)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		values, err := loadToRun(a, cmd, load)
		if err != nil {
			return err
		}
		cfg, firstKey, err := serverConfig(a, valuesOf(values))
		if err != nil {
			return err
		}
		keeper, err := serverSVID(cmd.Context(), a.Env, valuesOf(values)["spiffe_socket"], &cfg)
		if err != nil {
			return err
		}
		cfg.Logs = &a.Logs
		defer reloadOnHangup(a, cmd, cfg.Logger, settings, file, values)()
		defer gctune.Start(gctune.Server())()
		srv, err := server.NewWithContext(cmd.Context(), cfg)
		if err != nil {
			return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: "muster config print --resolved"}
		}
		if err := keepFirstKey(a, cfg.KeysFile, valuesOf(values).file(a.Env, "first_api_key_file"), firstKey); err != nil {
			return errors.Join(err, srv.Close())
		}
		if _, authorities := join.Files(filepath.Join(cfg.DataDir, "tls")); firstKey != "" && !cfg.Insecure && !cfg.AdminTLS.Enabled() {
			a.Say("Certificates are signed by the cluster's built-in CA: trust it with --ca-file %s", authorities)
		}
		a.Say("Server %s: admin on %s, xDS on %s. Ctrl-C stops it.", cfg.ServerID, srv.AdminAddr(), srv.XDSAddr())
		a.Say("Console: %s", consoleURL(cfg, srv.AdminAddr()))
		switch err := renewing(cmd.Context(), keeper, srv.Run); {
		case errors.Is(err, raftstore.ErrCopy): // the systemd unit does not restart after this code
			return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict}
		case err != nil:
			return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
		}
		return nil
	}
	return definition{cmd, settings, load}
}

// consoleURL returns the URL of the console of a server whose admin port listens on an address.
func consoleURL(cfg server.Config, admin net.Addr) string {
	var host string
	_, port, _ := net.SplitHostPort(admin.String())
	for _, addr := range []string{cfg.AdminAddr, cfg.RaftAdvertise, cfg.RaftAddr, "localhost:"} {
		if host, _, _ = net.SplitHostPort(addr); host != "" && !net.ParseIP(host).IsUnspecified() {
			break
		}
	}
	scheme := "https"
	if cfg.Insecure && !cfg.AdminTLS.Enabled() {
		scheme = "http"
	}
	return scheme + "://" + net.JoinHostPort(host, port) + "/console/"
}
