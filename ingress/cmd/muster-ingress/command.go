package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/login"
	"github.com/musterhq/muster/internal/buildversion"
	"github.com/musterhq/muster/internal/daemonlog"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/profile"
)

// The exit codes, as those of muster.
const (
	exitInvalid  = 2
	exitNotFound = 3
)

// options are the flags of `muster ingress`, including the global ones.
type options struct {
	controller *profile.IngressFlags
	servers    profile.Flags
	group      string
	insecure   bool
	timeout    time.Duration
}

// command runs the program and returns its exit code.
func command(ctx context.Context, args []string, env profile.Env, stdout, stderr io.Writer) int {
	var logs logqueue.Set
	stderr = daemonlog.Stderr(&logs, stderr)
	defer logs.Flush()

	fl := pflag.NewFlagSet("muster-ingress", pflag.ContinueOnError)
	fl.SetOutput(io.Discard)
	o := &options{controller: profile.AddIngressFlags(fl)}
	o.servers.AddFlags(fl)
	fl.StringVarP(&o.group, "group", "g", "", `group id or name (default: the context's, else "default")`)
	fl.BoolVar(&o.insecure, "insecure", false, "allow plaintext to an address that is not loopback")
	fl.DurationVar(&o.timeout, "request-timeout", failover.DefaultTimeout, "time limit for one request, including retries")
	help := fl.BoolP("help", "h", false, "show this help")

	err := fl.Parse(args)
	switch {
	case err != nil:
	case *help:
		fmt.Fprintf(stdout, "Run the Kubernetes controller, as `muster ingress` does.\n\nUsage:\n  muster-ingress [flags]\n\nFlags:\n%s", fl.FlagUsages())
		return 0
	case fl.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q", fl.Arg(0))
	default:
		err = o.controller.Check()
	}
	if err != nil {
		return report(stderr, false, &profile.Error{Message: err.Error(), Try: "muster ingress --help"})
	}
	admin, group, err := o.dial(ctx, env)
	if err != nil {
		return report(stderr, false, err)
	}
	defer admin.Close()
	log, err := o.logger(stderr)
	if err != nil {
		return report(stderr, false, err)
	}
	logs.LogTo(log)
	version, _ := buildversion.Read()
	defer daemonlog.Announce(ctx, log, "muster ingress", version)()
	if err := run(ctx, o.controller, admin, group, log, &logs); err != nil {
		return report(stderr, strings.EqualFold(o.controller.LogFormat, "json"), err)
	}
	return 0
}

// dial returns a client of the servers that the flags, the environment or a context select, and the group.
func (o *options) dial(ctx context.Context, env profile.Env) (_ *client.Client, group string, _ error) {
	t, err := env.Target(o.servers, o.insecure)
	if err != nil {
		return nil, "", err
	}
	cfg := client.Config{Servers: t.Addresses.URLs(), APIKey: t.APIKey, Insecure: o.insecure, Timeout: o.timeout}
	if cfg.TLS, err = env.TLS(t); err != nil {
		return nil, "", err
	}
	if logins, err := env.LoginsFile(); err == nil && t.APIKey == "" {
		cfg.Token = func(ctx context.Context) (string, error) {
			return login.File(logins).Token(ctx, t.Addresses.URLs(), time.Now())
		}
	}
	admin, err := client.Dial(ctx, cfg)
	return admin, cmp.Or(o.group, t.DefaultGroup), err
}

func (o *options) logger(w io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(o.controller.LogLevel)); err != nil {
		return nil, fmt.Errorf("log level %q is not one of debug, info, warn, error", o.controller.LogLevel)
	}
	switch strings.ToLower(o.controller.LogFormat) {
	case "text":
		return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})), nil
	}
	return nil, fmt.Errorf("log format %q is not one of text, json", o.controller.LogFormat)
}

// report prints an error as muster does, and returns the exit code.
func report(w io.Writer, json bool, err error) int {
	code, try := exitInvalid, ""
	if e, ok := errors.AsType[*profile.Error](err); ok {
		try = e.Try
		if e.NotFound {
			code = exitNotFound
		}
	}
	if json {
		slog.New(slog.NewJSONHandler(w, nil)).Error(err.Error(), "try", try) //nolint:sloglint // as in the CLI, the error is the message
		return code
	}
	fmt.Fprintf(w, "Error: %s\n", err)
	if try != "" {
		fmt.Fprintf(w, "Try: %s\n", try)
	}
	return code
}
