package cli

import (
	"context"
	"os/exec"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/login"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// loginTimeout is how long a person has to sign in.
const loginTimeout = 10 * time.Minute

func loginCommand(a *cmdline.App) *cobra.Command {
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
		Args:    cmdline.NoArgs,
	}
	cmd.Flags().BoolVar(&device, "device", false, "show a code to enter on another device (default: if there is no browser)")
	cmd.Flags().Uint16Var(&port, "port", 0, "redirect port on 127.0.0.1, for providers that require a fixed one")
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		file, err := a.Env.Logins()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), loginTimeout)
		defer cancel()
		c.Target.Anonymous = true // an earlier sign-in may have ended
		provider, err := c.Access.GetIdentityProvider(ctx, &musterv1.GetIdentityProviderRequest{})
		if err != nil {
			return err
		}
		what := "sign in at " + provider.GetIssuer()
		flow, err := login.Begin(ctx, provider)
		if err != nil {
			return cmdline.LoginFailure(what, err)
		}
		var session *login.Session
		if device || !cmd.Flags().Changed("device") && port == 0 && browser(a.Env) == "" && flow.HasDevice() {
			session, err = flow.Device(ctx, func(page, code string) {
				a.Say("Open %s and enter the code %s", cmdline.Shown(page), cmdline.Shown(code))
			})
		} else {
			session, err = flow.Browser(ctx, port, func(page string) { openPage(a, page) })
		}
		if err != nil {
			return cmdline.LoginFailure(what, err)
		}
		hasKey := c.Target.APIKey != ""
		c.Target.APIKey = session.IDToken
		who, err := c.Access.SignIn(ctx, &musterv1.SignInRequest{})
		if err != nil {
			return err
		}
		if _, err := file.Replace(c.Target.Addresses.URLs(), session); err != nil {
			return err
		}
		a.Say("Signed in as %s: %s.", cmdline.Shown(who.GetName()), cmdline.Shown(auth.Describe(who.GetGrants()...)))
		if session.RefreshToken == "" {
			a.Say("The login expires in %s: the provider issued no refresh token.", cmdline.ShortDuration(session.Expires.Sub(a.Env.Now())))
		}
		if hasKey {
			a.Say("An API key is also set. It takes precedence over the login.")
		}
		return nil
	})
	return cmd
}

func logoutCommand(a *cmdline.App) *cobra.Command {
	return &cobra.Command{
		Use:     "logout",
		Short:   "Remove your login from this machine and revoke it at the provider",
		Example: "  muster logout",
		Args:    cmdline.NoArgs,
		RunE: connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
			file, err := a.Env.Logins()
			if err != nil {
				return err
			}
			sessions, err := file.Replace(c.Target.Addresses.URLs(), nil)
			if err != nil {
				return err
			}
			if len(sessions) == 0 {
				a.Say("You are not signed in at %s.", c.Target)
				return nil
			}
			a.Say("Signed out of %s.", c.Target)
			for _, s := range sessions {
				if err := s.Revoke(cmd.Context()); err != nil {
					a.Say("The refresh token is removed here, but not revoked: %s.", cmdline.Shown(err.Error()))
				}
			}
			return nil
		}),
	}
}

// browser returns the program that opens pages; empty if the user would not see them.
func browser(env cmdline.Env) string {
	switch {
	case env.Getenv("BROWSER") != "":
		return env.Getenv("BROWSER")
	case env.Getenv("SSH_CONNECTION") != "":
		return ""
	case runtime.GOOS == "darwin":
		return "open"
	}
	return mark(env.Getenv("DISPLAY")+env.Getenv("WAYLAND_DISPLAY") != "", "xdg-open")
}

func openPage(a *cmdline.App, page string) {
	a.Say("Sign in with a browser on this machine:\n  %s", cmdline.Shown(page))
	if program := browser(a.Env); program != "" {
		if open := exec.Command(program, page); open.Start() == nil {
			_ = open.Process.Release() // the browser outlives this command
		}
	}
}
