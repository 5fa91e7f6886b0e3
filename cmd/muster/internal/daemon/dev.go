package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/dev"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/logqueue"
)

// DevCommand returns `muster dev`.
func DevCommand(a *cmdline.App) *cobra.Command {
	var cfg dev.Config
	var servers, relays, gateways, offset int
	var level string
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a complete muster on this machine: server, gateway, upstream and a first group",
		Long: `Run a server, embedded gateways, an echo upstream and a group "default" with one service,
in one process and on loopback only. Changes are kept in --data-dir for the next start.

With --servers it runs a cluster, each server in its own process and all logging to one
console. A server that exits is restarted after two seconds: kill the leader and watch.`,
		Example: `  muster dev
  muster dev --gateways 3
  muster dev --secret-variables 'SHOP_*' --discovery-hosts http://localhost:8080
  muster dev --servers 3
  muster dev --relays 2 --gateways 4
  muster dev --gateways 0 --listen-offset 100 --data-dir /tmp/second`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&cfg.DataDir, "data-dir", "", "directory for all data (default: muster/dev in the user's cache directory)")
	fl.IntVar(&servers, "servers", 1, "servers to run; more than one run in separate processes")
	fl.IntVar(&relays, "relays", 0, "relays to run between the servers and the gateways")
	fl.IntVar(&gateways, "gateways", 1, "embedded gateways to run, with the labels site=1, site=2 and so on; 0 for none")
	fl.StringVar(&cfg.APIKey, "api-key", "", "admin API key (default: created once and stored in the data directory)")
	fl.IntVar(&offset, "listen-offset", 0, "number added to every port, to run several at the same time")
	fl.StringSliceVar(&cfg.RolloutWebhookHosts, "rollout-webhook-hosts", nil,
		"hosts that webhooks may name besides the echo upstream, such as hooks.slack.com or http://127.0.0.1:8000")
	fl.StringSliceVar(&cfg.DiscoveryHosts, "discovery-hosts", nil,
		"hosts from which the discovery documents of openid-connect may be read, such as id.example.com or http://localhost:8080 (default: none)")
	fl.StringSliceVar(&cfg.SecretVariables, "secret-variables", nil,
		"environment variables of this command that $env:// may read, such as SHOP_KEY or 'SHOP_*' (default: none)")
	fl.StringVar(&cfg.SecretsFile, "secrets-file", "", "file that configures secret managers and ACME issuers, as a server's secrets_file (default: none)")
	fl.StringVar(&cfg.OIDCFile, "oidc-file", "", "file that configures single sign-on, as a server's oidc_file (default: none)")
	registriesFlag(fl, &cfg.RegistriesFile)
	fl.StringVar(&level, "log-level", "warn", "debug, info, warn or error; info by default for several servers")
	_ = cmd.MarkFlagDirname("data-dir")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		a.QueueStderr()
		a.Env.Stdout = a.Logs.Stream(logqueue.Stdout, a.Env.Stdout)
		var err error
		if cfg.Logger, err = a.NewLogger(level, "text"); err != nil {
			return err
		}
		if err := cfg.Addresses(offset, servers, relays, gateways); err != nil {
			return cmdline.Usagef("%s", err)
		}
		if cfg.DataDir == "" {
			if cfg.DataDir, err = devDataDir(offset); err != nil {
				return err
			}
		}
		if cfg.DataDir, err = filepath.Abs(a.Env.Path(cfg.DataDir)); err != nil {
			return err
		}
		for _, file := range []*string{&cfg.RegistriesFile, &cfg.SecretsFile, &cfg.OIDCFile} {
			if *file != "" {
				*file = a.Env.Path(*file)
			}
		}
		cfg.Version = a.Version
		cfg.Console, cfg.ServerLogLevel = a.Env.Stderr, "info"
		if cmd.Flags().Changed("log-level") {
			cfg.ServerLogLevel = level
		}
		cfg.Ready = func(i dev.Info) { devBanner(a, i) }
		if cfg.Logger.Enabled(cmd.Context(), slog.LevelInfo) { // otherwise the banner comes first
			a.Announce(cmd.Context(), cfg.Logger)
		}
		err = dev.Run(cmd.Context(), cfg)
		if errors.Is(err, dev.ErrTwoSecretSources) {
			return cmdline.Usagef("--secrets-file and --secret-variables: %s", err)
		}
		if errors.Is(err, syscall.EADDRINUSE) {
			return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: "muster dev --listen-offset " + strconv.Itoa(offset+100)}
		}
		if err != nil {
			return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
		}
		a.Say("Stopped.")
		return nil
	}
	return cmd
}

// devDataDir returns the default data directory, one for each offset.
func devDataDir(offset int) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", &cmdline.UsageError{Err: fmt.Errorf("no cache directory for this user: %w", err), Try: "muster dev --data-dir DIR"}
	}
	name := "dev"
	if offset > 0 {
		name += "+" + strconv.Itoa(offset)
	}
	return filepath.Join(cache, "muster", name), nil
}

// shopExample exists only at the root of a copy of the repository.
const shopExample = "examples/shop.yaml"

// devBanner prints the addresses and commands to try.
func devBanner(a *cmdline.App, i dev.Info) {
	w := a.Env.Stdout
	fmt.Fprintf(w, "muster dev is running. Ctrl-C stops it.\n\n")
	t := &cmdline.Table{}
	t.Row("  admin API", strings.Join(i.AdminAddrs, "   "))
	t.Row("  xDS", strings.Join(i.XDSAddrs, "   "))
	for n, addr := range i.Relays {
		t.Row("  relay-"+strconv.Itoa(n+1), addr)
	}
	for _, g := range i.Gateways {
		t.Row("  "+g.ID, "http://"+g.HTTP+"   https://"+g.HTTPS+"   http://"+g.Status+"/status")
		t.Row("", "access log "+g.AccessLog)
	}
	t.Row("  echo upstream", "http://"+i.EchoAddr)
	t.Row("  data", i.DataDir)
	t.Row("  API key", i.APIKey)
	if i.APIKeyFile != "" {
		t.Row("", "stored in "+i.APIKeyFile)
	}
	_ = t.Flush(w)
	if i.GroupIsNew {
		fmt.Fprintf(w, "\nGroup %q is new; it has one service, the echo upstream.\n", i.Group)
	}
	if i.Behind {
		a.Say("Not every gateway has caught up yet; see: muster dp status")
	}
	if i.EchoService != "" && i.EchoService != i.EchoAddr {
		a.Say("The echo service still points to %s, as in an earlier run: see muster edit service/echo", i.EchoService)
	}
	fmt.Fprintf(w, "\nConsole (the link signs you in once; later, use the API key):\n\n  %s\n", i.ConsoleURL)
	if len(i.Gateways) > 0 && (i.GroupIsNew || i.EchoService != "") {
		fmt.Fprintf(w, "\nTry:\n\n  curl http://%s/echo/hello\n", i.Gateways[0].HTTP)
	}
	self := selfCommand()
	key := i.APIKey
	if i.APIKeyFile != "" {
		key = `"$(cat ` + cmdline.ShellQuote(i.APIKeyFile) + `)"`
	}
	fmt.Fprintf(w, "\nIn another terminal:\n\n  export MUSTER_ADDR=%s MUSTER_API_KEY=%s\n", strings.Join(i.AdminAddrs, ","), key)
	envoy := fmt.Sprintf("bootstrap envoy --http-addr :%d --https-addr :%d > envoy.yaml", i.FreeHTTPPort, i.FreeHTTPSPort)
	commands := []string{"get", "dp status"}
	if pathExists(a.Env.Path(shopExample)) && strings.HasSuffix(i.EchoAddr, ":7180") { // where the example expects the echo upstream
		commands = append(commands, "apply -f "+shopExample+" --wait")
	}
	commands = append(commands, "history", envoy)
	if len(i.AdminAddrs) > 1 {
		commands = append(commands, "cluster peers")
	}
	for _, args := range commands {
		fmt.Fprintf(w, "  %s %s\n", self, args)
	}
	fmt.Fprintln(w)
}

// selfCommand returns how this program was called. `go run` builds it in a temporary directory.
func selfCommand() string {
	exe, err := os.Executable()
	if err == nil && strings.Contains(exe, string(filepath.Separator)+"go-build") {
		if pathExists("cmd/muster") {
			return "go run ./cmd/muster"
		}
		return cmdline.ShellQuote(exe) // it exists as long as this process runs
	}
	if len(os.Args) > 0 && strings.ContainsRune(os.Args[0], filepath.Separator) {
		return cmdline.ShellQuote(os.Args[0])
	}
	return "muster"
}

func pathExists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}
