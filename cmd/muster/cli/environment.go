package cli

import (
	"io"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/login"
	"github.com/musterhq/muster/internal/apply"
	"github.com/musterhq/muster/internal/profile"
)

// environment is what a command knows of its process. Package cli documents the fields.
type environment struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	LookupEnv      func(key string) (string, bool)
	Dir            string
	Now            func() time.Time

	StdinTTY, StdoutTTY, StderrTTY bool

	// passphraseWork is the work factor of passphrases; 0 is the default.
	passphraseWork int
}

// getenv returns an environment variable, or "" if it is not set.
func (e environment) getenv(key string) string {
	v, _ := e.LookupEnv(key)
	return v
}

// path resolves a file name given by the user.
func (e environment) path(name string) string {
	if e.Dir == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(e.Dir, name)
}

// colour reports whether to colour what goes to stdout (https://no-color.org).
func (e environment) colour() bool {
	return e.StdoutTTY && e.getenv("NO_COLOR") == "" && e.getenv("TERM") != "dumb"
}

// files returns the files that arguments can name.
func (e environment) files() apply.Files { return apply.Files{Stdin: e.Stdin, Path: e.path} }

// profile returns the part of the environment that selects the servers.
func (e environment) profile() profile.Env {
	return profile.Env{Getenv: e.getenv, Stdin: e.Stdin, Path: e.path}
}

// ago formats a time as its distance from now.
func (e environment) ago(ts *timestamppb.Timestamp) string {
	if ts == nil {
		return "-"
	}
	d := e.Now().Sub(ts.AsTime())
	if d < time.Second {
		return "now"
	}
	return shortDuration(d) + " ago"
}

// logins returns the file in which `muster login` stores sessions.
func (e environment) logins() (login.File, error) {
	path, err := e.profile().LoginsFile()
	return login.File(path), err
}
