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
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/internal/profile"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// contextName is the CLI context for the server on this host.
const contextName = "local"

// Command returns `muster setup`.
func Command(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "Make this host a server, relay or data plane, with systemd",
		Long: `Write the settings of a server, relay, agent or gateway, start its systemd unit, and wait until
it is ready. Run it as root on a host with the Debian package. Every flag of the daemon is
accepted and becomes a setting. The ID defaults to the host name.

Repeating a command changes nothing. Once the host has joined a cluster, change its settings
in the file.`,
		Example: `  muster setup server --bootstrap
  muster setup server --join-token TOKEN
  muster setup agent --join-token TOKEN --http-addr :80 --https-addr :443`,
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
			return &cmdline.UsageError{Err: err, Try: "installing Envoy as /usr/local/bin/envoy (docs/start/install.md#envoy), or muster setup gateway"}
		}
	}
	bootstrap := given.text("bootstrap") == "true"
	if err := r.start(ctx, a, s, bootstrap); err != nil {
		return err
	}
	switch id := s.text(r.idKey); r.name {
	case "server":
		a.Say("Server %s is ready at %s. Its console is https://%s/console/", id, s.text("raft_advertise"), s.advertised("admin_addr"))
	case "relay":
		a.Say("Relay %s is ready. Next, create a token for its data planes:\n  muster join-token create --for data-plane -g GROUP --servers %s", id, hostname)
		return nil
	default:
		a.Say("Data plane %s is ready. Next, check it with: muster dp status -g GROUP", id)
		return nil
	}
	if err := saveContext(a, s); err != nil || !bootstrap {
		return err
	}
	token, err := serverToken(ctx, a, s)
	if err != nil {
		return err
	}
	a.Say("Next, within an hour, on each of the other servers:")
	_, err = fmt.Fprintln(a.Env.Stdout, "  "+joinCommand(given, s, token))
	return err
}

// addressTowards returns the source address of the route to a host:port. It sends no packet there.
func addressTowards(ctx context.Context, peer string) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", peer)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	return host, err
}

// saveContext points the user's commands at the server, and moves the first API key there if the server has written one.
func saveContext(a *cmdline.App, s settings) error {
	all, err := a.Env.Profile().LoadContexts()
	if err != nil {
		return err
	}
	if all.Find(contextName) == nil {
		all.Contexts = append(all.Contexts, profile.Context{Name: contextName})
	}
	c := all.Find(contextName)
	all.Current, c.Addr = contextName, "https://"+s.advertised("admin_addr")
	_, c.CAFile = join.Files(filepath.Join(s.text("data_dir"), "tls"))
	key, err := a.Env.Profile().ReadKey(s.text("first_api_key_file"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c.APIKey = cmp.Or(key, c.APIKey)
	if err := a.Env.Profile().SaveContexts(all); err != nil || key == "" {
		return err
	}
	a.Say("Commands of this user now use it, with the first API key (context %q).", contextName)
	return os.Remove(s.text("first_api_key_file"))
}

// serverToken creates a join token for servers with the context that saveContext wrote.
func serverToken(ctx context.Context, a *cmdline.App, s settings) (string, error) {
	env := a.Env.Profile()
	env.Getenv = func(key string) string {
		if strings.HasPrefix(key, "MUSTER_") { // these may name another cluster
			return ""
		}
		return a.Env.Getenv(key)
	}
	t, err := env.Target(profile.Flags{ContextName: contextName}, false)
	if err != nil {
		return "", err
	}
	c, err := a.Dial(ctx, cmdline.Target{Target: t})
	if err != nil {
		return "", err
	}
	defer c.Close()
	req := &musterv1.CreateJoinTokenRequest{
		Role: musterv1.JoinRole_JOIN_ROLE_SERVER, Ttl: durationpb.New(time.Hour), Servers: []string{cmp.Or(s.text("xds_advertise"), s.advertised("xds_addr"))},
	}
	// A new cluster is ready a moment before it has stored its CA.
	for attempt := 0; ; attempt++ {
		resp, err := c.JoinTokens.CreateJoinToken(ctx, req)
		if err == nil || attempt == 20 || !sleep.For(ctx, pollInterval) {
			return resp.GetToken(), err
		}
	}
}
