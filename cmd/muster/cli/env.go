package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/musterhq/muster/internal/apply"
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

func (e Env) getenv(key string) string {
	v, _ := e.LookupEnv(key)
	return v
}

// path resolves a file name given by the user.
func (e Env) path(name string) string {
	if e.Dir == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(e.Dir, name)
}

// colour reports whether to colour what goes to stdout (https://no-color.org).
func (e Env) colour() bool {
	return e.StdoutTTY && e.getenv("NO_COLOR") == "" && e.getenv("TERM") != "dumb"
}

// files returns the files that arguments can name.
func (e Env) files() apply.Files { return apply.Files{Stdin: e.Stdin, Path: e.path} }
