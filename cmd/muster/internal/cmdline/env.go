package cmdline

import (
	"io"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/login"
	"github.com/musterhq/muster/internal/profile"
)

// Env is what a command knows of its process. Package cli documents the fields.
type Env struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	LookupEnv      func(key string) (string, bool)
	Dir            string
	Now            func() time.Time

	StdinTTY, StdoutTTY, StderrTTY bool

	// PassphraseWork is the work factor of passphrases; 0 is the default.
	PassphraseWork int
	// ServerFatal is called when a server cannot continue; nil logs the error and exits the process.
	ServerFatal func(error)
}

// Getenv returns an environment variable, or "" if it is not set.
func (e Env) Getenv(key string) string {
	v, _ := e.LookupEnv(key)
	return v
}

// Path resolves a file name given by the user.
func (e Env) Path(name string) string {
	if e.Dir == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(e.Dir, name)
}

// Colour reports whether to colour what goes to stdout (https://no-color.org).
func (e Env) Colour() bool {
	return e.StdoutTTY && e.Getenv("NO_COLOR") == "" && e.Getenv("TERM") != "dumb"
}

// Files returns the files that arguments can name.
func (e Env) Files() apply.Files { return apply.Files{Stdin: e.Stdin, Path: e.Path} }

// Profile returns the part of the environment that selects the servers.
func (e Env) Profile() profile.Env {
	return profile.Env{Getenv: e.Getenv, Stdin: e.Stdin, Path: e.Path}
}

// Ago formats a time as its distance from now.
func (e Env) Ago(ts *timestamppb.Timestamp) string {
	if ts == nil {
		return "-"
	}
	d := e.Now().Sub(ts.AsTime())
	if d < time.Second {
		return "now"
	}
	return ShortDuration(d) + " ago"
}

// Logins returns the file in which `muster login` stores sessions.
func (e Env) Logins() (login.File, error) {
	path, err := e.Profile().LoginsFile()
	return login.File(path), err
}
