package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/join"
)

// DataPlanePorts are the flags with which a data plane serves the standard ports, and its health and metrics to other hosts.
const DataPlanePorts = "--http-addr :80 --https-addr :443 --ops-addr :9902"

// Command returns `muster setup`.
func Command(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "Make this host a server, relay or data plane, with systemd",
		Long: `Write the settings of a server, relay, agent or gateway, start its systemd unit, and wait until
it is ready. Run it as root on a host with the Debian package. Every flag of the daemon is
accepted and becomes a setting. The ID defaults to the host name.

After a failure, run it again, with other flags if necessary. After a success, repeating it
changes nothing, and settings are changed in the file.`,
		Example: `  muster setup server --bootstrap
  muster setup server --join-token TOKEN
  muster setup gateway --join-token TOKEN ` + DataPlanePorts,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	for _, r := range roles() {
		cmd.AddCommand(r.command(a))
	}
	return cmd
}

func (r role) command(a *cmdline.App) *cobra.Command {
	of, known := daemon.Command(a, r.name)
	cmd := &cobra.Command{
		Use:     r.name,
		Short:   fmt.Sprintf("Write %s and start the unit %s", r.file(), r.unit),
		Example: "  muster setup " + r.name + " --join-token TOKEN",
		Args: func(cmd *cobra.Command, args []string) error {
			if r.name == "agent" && cmd.ArgsLenAtDash() == 0 {
				return nil // for Envoy
			}
			return cmdline.NoArgs(cmd, args)
		},
	}
	if r.name == "server" {
		cmd.Example = "  muster setup server --bootstrap\n" + cmd.Example
	}
	of.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name != "config" {
			f.Hidden = !slices.Contains(r.listed, f.Name)
			f.DefValue = cmp.Or(r.defaults.text(strings.ReplaceAll(f.Name, "-", "_")), f.DefValue)
			cmd.Flags().AddFlag(f)
		}
	})
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		given := settings(daemon.GivenSettings(cmd.Flags(), known))
		for key := range given {
			if strings.HasSuffix(key, "_file") && given.text(key) != "" { // the unit has another working directory
				if given[key], err = filepath.Abs(a.Env.Path(given.text(key))); err != nil {
					return err
				}
			}
		}
		if token := a.Env.Getenv(daemon.JoinTokenEnv); token != "" && given.text("join_token") == "" {
			given["join_token"] = token
		}
		return r.setUp(cmd.Context(), a, given)
	}
	return cmd
}

func (r role) setUp(ctx context.Context, a *cmdline.App, given settings) error {
	hostname, err := os.Hostname()
	if err != nil {
		return err
	}
	s, err := r.complete(given, hostname, func(peer string) (string, error) { return addressTowards(ctx, peer) })
	if err != nil {
		return err
	}
	if s.text("ops_addr") == "" {
		return cmdline.Usagef("--ops-addr cannot be empty: muster setup waits for its /readyz")
	}
	if r.name == "agent" {
		if _, err := exec.LookPath(s.text("envoy")); err != nil {
			return &cmdline.UsageError{Err: err, Try: "installing Envoy as /usr/local/bin/envoy (" + manual.URL("docs/start/install.md#envoy") + "), or muster setup gateway"}
		}
	}
	old, err := os.ReadFile(r.file())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitDenied, Try: "the same command as root"}
	}
	if err := r.checkUnit(ctx); err != nil {
		return err
	}
	if err := r.checkRegistries(ctx, s.text("registries_file")); err != nil {
		return err
	}
	done, err := r.plan(old, s, r.hasData)
	if err != nil {
		return err
	}
	if done {
		if err := r.start(ctx, "start", s.text("ops_addr")); err != nil {
			return err
		}
		a.Say("This host is already set up, and its %s is ready.", r.name)
		return nil
	}
	if err := r.keepOld(a, old); err != nil {
		return err
	}
	if err := r.write(unfinished(s)); err != nil {
		return err
	}
	a.Say("Wrote %s.", r.file())
	if err := r.start(ctx, "restart", s.text("ops_addr")); err != nil {
		return err
	}
	if err := r.sayNext(ctx, a, given, s, hostname); err != nil {
		return err
	}
	return r.write(r.finished(s))
}

// sayNext reports that the daemon is ready, and prepares and prints the next step.
func (r role) sayNext(ctx context.Context, a *cmdline.App, given, s settings, hostname string) error {
	switch id := s.text(r.idKey); r.name {
	case "server":
		a.Say("Server %s is ready at %s. Its console is https://%s/console/", id, s.text("raft_advertise"), s.advertised("admin_addr"))
	case "relay":
		a.Say("Relay %s is ready. Where you have an API key, create a token for its data planes, with all relays of the site in --servers:\n"+
			"  muster join-token create --for data-plane -g %s --servers %s", id, joinedGroup(s), hostname)
		return nil
	default:
		a.Say("Data plane %s is ready. Check it where you have an API key:\n  muster dp status -g %s", id, joinedGroup(s))
		return nil
	}
	if err := saveContext(a, s); err != nil {
		return err
	}
	if !s.bootstraps() {
		a.Say("It gets its vote in about five seconds.")
		return nil
	}
	token, err := serverToken(ctx, a, s)
	if err != nil {
		return err
	}
	a.Say("Next, within an hour, on two more servers:")
	_, err = fmt.Fprintln(a.Env.Stdout, "  "+joinCommand(given, s, token))
	return err
}

// joinedGroup returns the group in the daemon's certificate. It returns a placeholder for a relay of all groups, and if the
// certificate cannot be read.
func joinedGroup(s settings) string {
	if id, err := join.Read(filepath.Join(s.text("data_dir"), "tls")); err == nil && id.Subject().Group != "" {
		return cmdline.ShellQuote(id.Subject().Group)
	}
	return "GROUP"
}

// addressTowards returns the source address of the route to a host:port. It sends no packet there.
func addressTowards(ctx context.Context, peer string) (string, error) {
	conn, err := new(names.Resolver).Dial(ctx, "udp", peer)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	return host, err
}
