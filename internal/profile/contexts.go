package profile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/atomicfile"
)

// Contexts is the file with the user's servers and groups.
type Contexts struct {
	Current  string    `yaml:"current,omitempty"`
	Contexts []Context `yaml:"contexts,omitempty"`
}

// Context is a named server, key and group. It may hold a secret, so only the owner can read the file.
type Context struct {
	Name       string `yaml:"name"`
	Addr       string `yaml:"addr"`
	APIKey     string `yaml:"api_key,omitempty"`
	APIKeyFile string `yaml:"api_key_file,omitempty"`
	CAFile     string `yaml:"ca_file,omitempty"`
	CertFile   string `yaml:"cert_file,omitempty"`
	KeyFile    string `yaml:"key_file,omitempty"`
	Group      string `yaml:"group,omitempty"`
}

// configFile returns the path of a file in the user's configuration directory.
func (e Env) configFile(name string) (string, error) {
	dir := e.Getenv("XDG_CONFIG_HOME")
	if dir == "" {
		home := e.Getenv("HOME")
		if home == "" {
			return "", errors.New("neither XDG_CONFIG_HOME nor HOME is set")
		}
		dir = filepath.Join(home, ".config")
	}
	return filepath.Join(dir, "muster", name), nil
}

// LoginsFile returns the path of the file with the user's logins.
func (e Env) LoginsFile() (string, error) { return e.configFile("logins.json") }

// LoadContexts reads the file; a missing one has no contexts.
func (e Env) LoadContexts() (*Contexts, error) {
	path, err := e.configFile("contexts.yaml")
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return &Contexts{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read contexts: %w", err)
	}
	var c Contexts
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	decoder.KnownFields(true)
	if err := decoder.Decode(&c); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &c, nil
}

// SaveContexts replaces the file.
func (e Env) SaveContexts(c *Contexts) error {
	path, err := e.configFile("contexts.yaml")
	if err != nil {
		return err
	}
	data, err := yaml.Marshal(c)
	if err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	if err := atomicfile.Write(path, data, 0o600); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	return nil
}

// Find returns the context with a name, or nil.
func (c *Contexts) Find(name string) *Context {
	i := slices.IndexFunc(c.Contexts, func(s Context) bool { return s.Name == name })
	if i < 0 {
		return nil
	}
	return &c.Contexts[i]
}

// Names returns the names of the contexts.
func (c *Contexts) Names() []string {
	names := make([]string, len(c.Contexts))
	for i, s := range c.Contexts {
		names[i] = s.Name
	}
	return names
}

// Missing returns the error for a context that does not exist.
func (c *Contexts) Missing(name string) error {
	try := "muster context set " + name + " --addr HOST:PORT"
	if len(c.Contexts) > 0 {
		try = "one of " + strings.Join(c.Names(), ", ") + "; or " + try
	}
	return &Error{Message: fmt.Sprintf("context %q does not exist", name), Try: try, NotFound: true}
}

// Selected returns the context that name, MUSTER_CONTEXT or the file selects; an empty one if none does.
func (e Env) Selected(name string) (Context, error) {
	name = cmp.Or(name, e.Getenv("MUSTER_CONTEXT"))
	if name == "" && e.Getenv("HOME") == "" && e.Getenv("XDG_CONFIG_HOME") == "" {
		return Context{}, nil // no home directory, so no contexts
	}
	c, err := e.LoadContexts()
	if err != nil {
		return Context{}, err
	}
	if name = cmp.Or(name, c.Current); name == "" {
		return Context{}, nil
	}
	s := c.Find(name)
	if s == nil {
		return Context{}, c.Missing(name)
	}
	return *s, nil
}
