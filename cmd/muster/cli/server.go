package cli

import (
	"errors"
	"path/filepath"

	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/server"
	"github.com/spf13/cobra"
)

func serverCommand(a *app) *cobra.Command {
	var file string
	settings := serverSettings()
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a server",
		Long: `Run a server. Each setting can be set in a file (--config), in the environment or by a flag;
a flag takes precedence over the environment, and the environment over the file. "muster
config print" lists all settings.`,
		Example: `  muster server --config /etc/muster/server.yaml
  muster server --server-id a --data-dir ./a --bootstrap --insecure`,
		Args: noArgs,
	}
	settingFlags(cmd, settings, &file)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		values, err := resolveToRun(a, cmd, settings, file)
		if err != nil {
			return err
		}
		cfg, firstKey, err := serverConfig(a, valuesOf(values))
		if err != nil {
			return err
		}
		keeper, err := serverSVID(cmd.Context(), a.env, valuesOf(values)["spiffe_socket"], &cfg)
		if err != nil {
			return err
		}
		defer reloadOnHangup(a, cmd, cfg.Logger, settings, file, values)()
		srv, err := server.New(cfg)
		if err != nil {
			return &failure{err: err, code: exitInvalid, try: "muster config print --resolved"}
		}
		if err := keepFirstKey(a, cfg.KeysFile, firstKey); err != nil {
			return errors.Join(err, srv.Close())
		}
		if _, authorities := join.Files(filepath.Join(cfg.DataDir, "tls")); firstKey != "" && !cfg.Insecure && !cfg.AdminTLS.Enabled() {
			a.say("Certificates are signed by the cluster's built-in CA: trust it with --ca-file %s", authorities)
		}
		a.say("Server %s: admin on %s, xDS on %s. Ctrl-C stops it.", cfg.ServerID, srv.AdminAddr(), srv.XDSAddr())
		if err := renewing(cmd.Context(), keeper, srv.Run); err != nil {
			return &failure{err: err, code: exitUnavailable}
		}
		return nil
	}
	return cmd
}
