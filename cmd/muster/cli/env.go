package cli

import (
	"context"
	"io"
	"os"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/failover"
)

// Env is the environment of a command.
type Env struct {
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	// LookupEnv reads an environment variable.
	LookupEnv func(key string) (string, bool)
	// Dir is what relative paths are relative to; empty means the process's directory.
	Dir string
	// Now is the clock for ages in tables.
	Now func() time.Time
	// Ingress runs the Kubernetes controller in this process. If it is nil, `muster ingress` executes muster-ingress.
	Ingress func(context.Context, IngressConfig) error

	// Whether each stream is a terminal, for questions, colour and progress.
	StdinTTY, StdoutTTY, StderrTTY bool

	// passphraseWork is lower in tests: with the race detector each use of a passphrase takes seconds.
	passphraseWork int
	// serverFatal replaces the exit of a server whose disk fails or exceeds disk_timeout, which would end all tests.
	serverFatal func(error)
}

// OSEnv is the environment of this process.
func OSEnv() Env {
	return Env{
		Stdin:     os.Stdin,
		Stdout:    os.Stdout,
		Stderr:    os.Stderr,
		LookupEnv: os.LookupEnv,
		Now:       time.Now,
		StdinTTY:  isatty.IsTerminal(os.Stdin.Fd()),
		StdoutTTY: isatty.IsTerminal(os.Stdout.Fd()),
		StderrTTY: isatty.IsTerminal(os.Stderr.Fd()),
	}
}

// newApp returns an invocation in the environment.
func (e Env) newApp() *cmdline.App {
	env := cmdline.Env{
		Stdin: e.Stdin, Stdout: e.Stdout, Stderr: e.Stderr, LookupEnv: e.LookupEnv, Dir: e.Dir, Now: e.Now,
		StdinTTY: e.StdinTTY, StdoutTTY: e.StdoutTTY, StderrTTY: e.StderrTTY, PassphraseWork: e.passphraseWork,
		ServerFatal: e.serverFatal,
	}
	return &cmdline.App{Env: env, Version: readBuildVersion().Version, RequestTimeout: failover.DefaultTimeout}
}
