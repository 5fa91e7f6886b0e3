package cmdline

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

// Target is the servers, the credentials and the group of a command.
type Target struct {
	profile.Target
	Group     string
	Anonymous bool // without a key, calls do not use the sign-in either
}

// Target returns what the flags, the environment and the context select.
func (a *App) Target() (Target, error) {
	t, err := a.Env.Profile().Target(a.Flags, a.Insecure)
	return Target{Target: t, Group: cmp.Or(a.Group, t.DefaultGroup)}, err
}

// Conn is the admin API of a target.
type Conn struct {
	musterv1.AdminServiceClient
	Fleet      musterv1.FleetServiceClient
	Cluster    musterv1.ClusterServiceClient
	Access     musterv1.AccessServiceClient
	JoinTokens musterv1.JoinTokenServiceClient
	// API has the operations that take several calls.
	API     *musterclient.Client
	Group   string
	App     *App
	Target  Target
	Servers *failover.Conn
	Roots   *x509.CertPool // nil for the system's
}

// Connect returns a connection to the target's servers, which is opened by the first call. The caller
// closes it.
func (a *App) Connect() (*Conn, error) {
	t, err := a.Target()
	if err != nil {
		return nil, err
	}
	return a.Dial(context.Background(), t)
}

// Dial is like [App.Connect] for a given target.
func (a *App) Dial(ctx context.Context, t Target) (*Conn, error) {
	c := &Conn{Group: t.Group, App: a, Target: t}
	conf, err := a.Env.Profile().TLS(t.Target)
	if err != nil {
		return nil, err
	}
	if conf != nil {
		c.Roots = conf.RootCAs
	}
	cfg := failover.Config{Addresses: t.Addresses, TLS: conf, Secret: c.secret, Timeout: a.RequestTimeout, UserAgent: "muster-cli/" + a.Version}
	if a.Env.StderrTTY {
		cfg.Slow = func() { a.Say("%s is not responding, retrying ...", t) }
	}
	if c.Servers, err = failover.Dial(ctx, cfg); err != nil {
		return nil, err
	}
	c.API = musterclient.New(c.Servers)
	c.AdminServiceClient = musterv1.NewAdminServiceClient(c.Servers)
	c.Fleet = musterv1.NewFleetServiceClient(c.Servers)
	c.Cluster = musterv1.NewClusterServiceClient(c.Servers)
	c.Access = musterv1.NewAccessServiceClient(c.Servers)
	c.JoinTokens = musterv1.NewJoinTokenServiceClient(c.Servers)
	return c, nil
}

// Close closes the connections to all servers.
func (c *Conn) Close() { c.Servers.Close() }

// Complete returns the values that a server lists, for the shell's completion.
func (a *App) Complete(list func(*Conn) ([]string, error)) ([]string, cobra.ShellCompDirective) {
	c, err := a.Connect()
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer c.Close()
	values, err := list(c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return values, cobra.ShellCompDirectiveNoFileComp
}

// secret returns the API key, or else the ID token of a sign-in. It is asked for each call, as a command
// may run longer than a token lasts. The URLs have the scheme, so that a token for a server with TLS is
// never sent without.
func (c *Conn) secret(ctx context.Context) (string, error) {
	file, err := c.App.Env.Logins()
	if c.Target.APIKey == "" && !c.Target.Anonymous && err == nil {
		token, err := file.Token(ctx, c.Target.Addresses.URLs(), c.App.Env.Now())
		if err != nil {
			return "", LoginFailure("refresh your login", err)
		}
		return token, nil
	}
	return c.Target.APIKey, nil
}

// LoginFailure returns the error for a failed exchange with the identity provider. what follows "cannot".
func LoginFailure(what string, err error) error {
	f := &Failure{Err: fmt.Errorf("cannot %s: %w", what, err), Code: ExitUnavailable}
	if login.Refused(err) {
		f.Code, f.Try = ExitDenied, "muster login"
	} else if errors.Is(err, context.DeadlineExceeded) {
		f.Code = ExitTimeout
	}
	return f
}
