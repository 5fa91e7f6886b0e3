package cli

import (
	"context"
	"os/exec"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/login"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// loginTimeout is how long a person has to sign in.
const loginTimeout = 10 * time.Minute

func loginCommand(a *app) *cobra.Command {
	var device bool
	var port uint16
	cmd := &cobra.Command{
		Use:   "login",
		Short: "Log in with the servers' identity provider",
		Long: `Log in with the servers' OpenID Connect provider: in a browser or, on a machine without one,
with a code that you enter on another device. BROWSER selects the browser program.

Commands for these servers then need no API key. They refresh the login for as long as the
provider allows. It is stored in $XDG_CONFIG_HOME/muster/logins.json, which only its owner
can read.`,
		Example: "  muster login --addr https://a:7443,https://b:7443\n  muster login --device",
		Args:    noArgs,
	}
	cmd.Flags().BoolVar(&device, "device", false, "show a code to enter on another device (default: if there is no browser)")
	cmd.Flags().Uint16Var(&port, "port", 0, "redirect port on 127.0.0.1, for providers that require a fixed one")
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		file, err := a.env.logins()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), loginTimeout)
		defer cancel()
		c.target.anonymous = true // an earlier sign-in may have ended
		provider, err := c.access.GetIdentityProvider(ctx, &musterv1.GetIdentityProviderRequest{})
		if err != nil {
			return err
		}
		what := "sign in at " + provider.GetIssuer()
		flow, err := login.Begin(ctx, provider)
		if err != nil {
			return loginFailure(what, err)
		}
		var session *login.Session
		if device || !cmd.Flags().Changed("device") && port == 0 && browser(a.env) == "" && flow.HasDevice() {
			session, err = flow.Device(ctx, func(page, code string) { a.say("Open %s and enter the code %s", shown(page), shown(code)) })
		} else {
			session, err = flow.Browser(ctx, port, func(page string) { openPage(a, page) })
		}
		if err != nil {
			return loginFailure(what, err)
		}
		hasKey := c.target.APIKey != ""
		c.target.APIKey = session.IDToken
		who, err := c.access.SignIn(ctx, &musterv1.SignInRequest{})
		if err != nil {
			return err
		}
		if _, err := file.Replace(c.target.Addresses.URLs(), session); err != nil {
			return err
		}
		a.say("Signed in as %s: %s.", shown(who.GetName()), shown(auth.Describe(who.GetGrants()...)))
		if session.RefreshToken == "" {
			a.say("The login expires in %s: the provider issued no refresh token.", shortDuration(session.Expires.Sub(a.env.Now())))
		}
		if hasKey {
			a.say("An API key is also set. It takes precedence over the login.")
		}
		return nil
	})
	return cmd
}

func logoutCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "logout",
		Short:   "Remove your login from this machine and revoke it at the provider",
		Example: "  muster logout",
		Args:    noArgs,
		RunE: connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
			file, err := a.env.logins()
			if err != nil {
				return err
			}
			sessions, err := file.Replace(c.target.Addresses.URLs(), nil)
			if err != nil {
				return err
			}
			if len(sessions) == 0 {
				a.say("You are not signed in at %s.", c.target)
				return nil
			}
			a.say("Signed out of %s.", c.target)
			for _, s := range sessions {
				if err := s.Revoke(cmd.Context()); err != nil {
					a.say("The refresh token is removed here, but not revoked: %s.", shown(err.Error()))
				}
			}
			return nil
		}),
	}
}

// browser returns the program that opens pages; empty if the user would not see them.
func browser(env environment) string {
	switch {
	case env.getenv("BROWSER") != "":
		return env.getenv("BROWSER")
	case env.getenv("SSH_CONNECTION") != "":
		return ""
	case runtime.GOOS == "darwin":
		return "open"
	}
	return mark(env.getenv("DISPLAY")+env.getenv("WAYLAND_DISPLAY") != "", "xdg-open")
}

func openPage(a *app, page string) {
	a.say("Sign in with a browser on this machine:\n  %s", shown(page))
	if program := browser(a.env); program != "" {
		if open := exec.Command(program, page); open.Start() == nil {
			_ = open.Process.Release() // the browser outlives this command
		}
	}
}
