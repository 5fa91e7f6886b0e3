package secrets

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/server/internal/acme"
)

// manager is an entry of the file.
type manager struct {
	Name string `yaml:"name"`
	// Groups are the ids of the groups that may use it, as patterns such as team-a-*.
	Groups []string `yaml:"groups"`

	// One of these is set.
	Vault     *vault       `yaml:"vault"`
	Directory string       `yaml:"directory"`
	Variables []string     `yaml:"variables"`
	ACME      *acme.Issuer `yaml:"acme"`
}

// issuerPrefix begins the names of ACME issuers. Objects leave it out.
const issuerPrefix = "acme/"

var managerName = regexp.MustCompile(`^[a-zA-Z0-9_-]+/[a-zA-Z0-9_-]+$`)

// readFile reads the managers. The resolver may be nil.
func readFile(name string, resolver *names.Resolver) ([]manager, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	var file struct {
		Managers []manager `yaml:"managers"`
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&file); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	seen := map[string]bool{}
	for _, m := range file.Managers {
		err := m.check()
		if seen[m.Name] {
			err = errors.New("is listed twice")
		}
		if err != nil {
			return nil, fmt.Errorf("%s: manager %q: %w", name, m.Name, err)
		}
		seen[m.Name] = true
		if m.Vault != nil {
			m.Vault.names = cmp.Or(resolver, new(names.Resolver))
		}
	}
	return file.Managers, nil
}

func (m manager) check() error {
	sources := 0
	for _, set := range []bool{m.Vault != nil, m.Directory != "", m.Variables != nil, m.ACME != nil} {
		if set {
			sources++
		}
	}
	for _, pattern := range slices.Concat(m.Groups, m.Variables) {
		if _, err := path.Match(pattern, ""); err != nil {
			return fmt.Errorf("%q is not a pattern", pattern)
		}
	}
	switch {
	case sources != 1:
		return errors.New("needs one of vault, directory, variables and acme")
	case len(m.Groups) == 0:
		return errors.New("no group may use it: list at least one in groups")
	case (m.Name == "env") != (m.Variables != nil):
		return errors.New("variables is required for the manager env, and not allowed for others")
	case m.Name != "env" && !managerName.MatchString(m.Name):
		return errors.New("the name must be two words with a slash, such as vault/1")
	case m.Vault != nil:
		return m.Vault.check()
	case m.ACME != nil && !strings.HasPrefix(m.Name, issuerPrefix):
		return errors.New("the name of an issuer must begin with acme/, as in acme/le")
	case m.ACME != nil:
		return m.ACME.Check()
	}
	return nil
}

// serves reports whether a group may use the manager.
func (m manager) serves(group string) bool { return matches(m.Groups, group) }

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, name)
		return ok
	})
}

// split takes a reference apart: the manager's name and what it is asked for.
func split(ref string) (manager, name string) {
	if rest, found := strings.CutPrefix(ref, "$secret://"); found {
		kind, rest, _ := strings.Cut(rest, "/")
		id, name, _ := strings.Cut(rest, "/")
		return kind + "/" + id, name
	}
	_, name, _ = strings.Cut(ref, "://")
	return "env", name
}
