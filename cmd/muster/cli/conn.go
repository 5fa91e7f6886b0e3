package cli

import (
	"cmp"
	"context"
	"crypto/x509"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/profile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/spf13/cobra"
)

// loopback reports whether a host is localhost or a loopback address.
func loopback(host string) bool { return failover.Loopback(host) }

// target is the servers, the credentials and the group of a command.
type target struct {
	profile.Target
	group     string
	anonymous bool // without a key, calls do not use the sign-in either
}

// profile returns the part of the environment that selects the servers.
func (e Env) profile() profile.Env {
	return profile.Env{Getenv: e.getenv, Stdin: e.Stdin, Path: e.path}
}

func (a *app) target() (target, error) {
	t, err := a.env.profile().Target(a.Flags, a.insecure)
	return target{Target: t, group: cmp.Or(a.group, t.DefaultGroup)}, err
}

// client is the admin API of a target.
type client struct {
	musterv1.AdminServiceClient
	fleet      musterv1.FleetServiceClient
	cluster    musterv1.ClusterServiceClient
	access     musterv1.AccessServiceClient
	joinTokens musterv1.JoinTokenServiceClient
	// api has the operations that take several calls.
	api     *musterclient.Client
	group   string
	app     *app
	target  target
	servers *failover.Conn
	roots   *x509.CertPool // nil for the system's
	// stale makes reads return what the responding server has, without a quorum.
	stale bool
	// warned are the warnings of the last transaction, which may have been the preview of the next.
	warned resource.Problems
}

// connect returns a client of the target's servers, which connects with the first call. The caller
// closes it.
func (a *app) connect() (*client, error) {
	t, err := a.target()
	if err != nil {
		return nil, err
	}
	return a.dial(context.Background(), t)
}

func (a *app) dial(ctx context.Context, t target) (*client, error) {
	c := &client{group: t.group, app: a, target: t}
	conf, err := a.env.profile().TLS(t.Target)
	if err != nil {
		return nil, err
	}
	if conf != nil {
		c.roots = conf.RootCAs
	}
	cfg := failover.Config{Addresses: t.Addresses, TLS: conf, Secret: c.secret, Timeout: a.requestTimeout, UserAgent: "muster-cli/" + readBuildVersion().Version}
	if a.env.StderrTTY {
		cfg.Slow = func() { a.say("%s is not responding, retrying ...", t) }
	}
	if c.servers, err = failover.Dial(ctx, cfg); err != nil {
		return nil, err
	}
	c.api = musterclient.New(c.servers)
	c.AdminServiceClient = musterv1.NewAdminServiceClient(c.servers)
	c.fleet = musterv1.NewFleetServiceClient(c.servers)
	c.cluster = musterv1.NewClusterServiceClient(c.servers)
	c.access = musterv1.NewAccessServiceClient(c.servers)
	c.joinTokens = musterv1.NewJoinTokenServiceClient(c.servers)
	return c, nil
}

func (c *client) close() { c.servers.Close() }

// connected returns a RunE that calls run with a client.
func (a *app) connected(run func(*cobra.Command, []string, *client) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.connect()
		if err != nil {
			return err
		}
		defer c.close()
		return run(cmd, args, c)
	}
}

// complete returns the values that a server lists, for the shell's completion.
func (a *app) complete(list func(*client) ([]string, error)) ([]string, cobra.ShellCompDirective) {
	c, err := a.connect()
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer c.close()
	values, err := list(c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return values, cobra.ShellCompDirectiveNoFileComp
}

// each returns what get returns for each element.
func each[T, U any](all []T, get func(T) U) []U {
	out := make([]U, len(all))
	for i, one := range all {
		out[i] = get(one)
	}
	return out
}

// classifyCall returns the exit code and the suggestion for a call that the client gave up or did not make.
func classifyCall(e *failover.Error) (code int, try string) {
	const upgrade = "upgrade the servers first; see docs/upgrade.md"
	switch e.Cause {
	case failover.TooLarge:
		return exitInvalid, "muster apply with a subset of the files at a time, then this command again: unchanged resources do not count"
	case failover.MissingFeature:
		return exitConflict, upgrade
	case failover.MissingMethod:
		return exitUnavailable, upgrade
	case failover.TimedOut:
		return exitTimeout, "muster cluster peers; or a longer --request-timeout"
	case failover.NoMajority:
		return exitUnavailable, "muster cluster peers, which shows which servers are reachable"
	case failover.OutcomeUnknown:
		return exitUnavailable, "muster history, which shows whether a change was committed; a large one may need a longer --request-timeout"
	case failover.NotReady:
		return exitUnavailable, "again in a moment; the servers are electing a leader or starting"
	case failover.NoTLS:
		return exitUnavailable, "http://" + e.Addresses[0].HostPort
	case failover.NoPlaintext:
		return exitUnavailable, "https://" + e.Addresses[0].HostPort
	case failover.UnknownCA:
		return exitUnavailable, "--ca-file FILE or MUSTER_CA_FILE, with the CA of the servers' certificates"
	}
	if e.Addresses.String() == profile.DefaultAddr {
		return exitUnavailable, "muster dev, which starts a server here; or set MUSTER_ADDR"
	}
	return exitUnavailable, "check MUSTER_ADDR, --addr or the context"
}
