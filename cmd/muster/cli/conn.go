package cli

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/login"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/profile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// target is the servers, the credentials and the group of a command.
type target struct {
	profile.Target
	group     string
	anonymous bool // without a key, calls do not use the sign-in either
}

// target returns what the flags, the environment and the context select.
func (a *app) target() (target, error) {
	t, err := a.env.profile().Target(a.Flags, a.insecure)
	return target{Target: t, group: cmp.Or(a.group, t.DefaultGroup)}, err
}

// connection is the admin API of a target.
type connection struct {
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
}

// connect returns a connection to the target's servers, which is opened by the first call. The caller
// closes it.
func (a *app) connect() (*connection, error) {
	t, err := a.target()
	if err != nil {
		return nil, err
	}
	return a.dial(context.Background(), t)
}

// dial is like [App.Connect] for a given target.
func (a *app) dial(ctx context.Context, t target) (*connection, error) {
	c := &connection{group: t.group, app: a, target: t}
	conf, err := a.env.profile().TLS(t.Target)
	if err != nil {
		return nil, err
	}
	if conf != nil {
		c.roots = conf.RootCAs
	}
	cfg := failover.Config{Addresses: t.Addresses, TLS: conf, Secret: c.secret, Timeout: a.requestTimeout, UserAgent: "muster-cli/" + a.version}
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

// close closes the connections to all servers.
func (c *connection) close() { c.servers.Close() }

// complete returns the values that a server lists, for the shell's completion.
func (a *app) complete(list func(*connection) ([]string, error)) ([]string, cobra.ShellCompDirective) {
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

// secret returns the API key, or else the ID token of a sign-in. It is asked for each call, as a command
// may run longer than a token lasts. The URLs have the scheme, so that a token for a server with TLS is
// never sent without.
func (c *connection) secret(ctx context.Context) (string, error) {
	file, err := c.app.env.logins()
	if c.target.APIKey == "" && !c.target.anonymous && err == nil {
		token, err := file.Token(ctx, c.target.Addresses.URLs(), c.app.env.Now())
		if err != nil {
			return "", loginFailure("refresh your login", err)
		}
		return token, nil
	}
	return c.target.APIKey, nil
}

// loginFailure returns the error for a failed exchange with the identity provider. what follows "cannot".
func loginFailure(what string, err error) error {
	f := &failure{err: fmt.Errorf("cannot %s: %w", what, err), code: exitUnavailable}
	if login.Refused(err) {
		f.code, f.try = exitDenied, "muster login"
	} else if errors.Is(err, context.DeadlineExceeded) {
		f.code = exitTimeout
	}
	return f
}
