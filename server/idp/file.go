package idp

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"

	"go.yaml.in/yaml/v3"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// namePrefix keeps people, who may choose their names at some providers, from passing for an API key.
const namePrefix = "oidc:"

// file is the content of a server's oidc_file.
type file struct {
	Issuer       string            `yaml:"issuer"`
	ClientID     string            `yaml:"client_id"`
	ClientSecret string            `yaml:"public_client_secret"`
	CAFile       string            `yaml:"ca_file"`
	Scopes       []string          `yaml:"scopes"`
	Parameters   map[string]string `yaml:"parameters"`
	NameClaim    string            `yaml:"name_claim"`
	GroupsClaim  string            `yaml:"groups_claim"`
	Roles        []binding         `yaml:"roles"`
	Blocked      []string          `yaml:"blocked"`
	// AssumeVerified is for providers that send no email_verified, and whose users cannot choose their address.
	AssumeVerified bool `yaml:"assume_email_verified"`

	ca string // the certificates of CAFile
}

// binding gives a role to people.
type binding struct {
	MembersOf []string `yaml:"members_of"`
	People    []string `yaml:"people"`

	Role      string            `yaml:"role"`
	Groups    []string          `yaml:"groups"`
	Labels    map[string]string `yaml:"labels"`
	AllGroups bool              `yaml:"all_groups"`
	Allow     []string          `yaml:"allow"`
	Owners    []string          `yaml:"owners"`

	grant *musterv1.Grant
}

func readFile(name string) (*file, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	f := &file{NameClaim: "email", GroupsClaim: "groups"}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err = decoder.Decode(f); err == nil {
		err = errors.Join(f.prepare(), checkEnd(decoder))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}

// checkEnd rejects further YAML documents with content, such as a blocked list that would be ignored.
func checkEnd(decoder *yaml.Decoder) error {
	for {
		var more any
		if err := decoder.Decode(&more); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil || more != nil {
			return errors.New("only one YAML document is allowed (remove the --- separator)")
		}
	}
}

func (f *file) prepare() error {
	if err := CheckURL(f.Issuer); err != nil {
		return fmt.Errorf("issuer: %w", err)
	}
	if f.ClientID == "" {
		return errors.New("client_id is missing")
	}
	for i := range f.Roles {
		if err := f.Roles[i].prepare(); err != nil {
			return fmt.Errorf("roles[%d]: %w", i, err)
		}
	}
	if f.CAFile == "" {
		return nil
	}
	text, err := os.ReadFile(f.CAFile)
	if err != nil {
		return fmt.Errorf("ca_file: %w", err)
	}
	// Anybody gets to see them, and the file may hold a key, too.
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil {
			f.ca += string(pem.EncodeToMemory(block))
		}
	}
	if f.ca == "" {
		return fmt.Errorf("ca_file: %s contains no PEM certificate", f.CAFile)
	}
	return nil
}

func (b *binding) prepare() error {
	if len(b.MembersOf)+len(b.People) == 0 {
		return errors.New("needs members_of or people")
	}
	role, err := auth.ParseRole(b.Role)
	if err != nil {
		return err
	}
	b.grant = &musterv1.Grant{Role: musterv1.Role(role), Groups: b.Groups, Labels: b.Labels, AllGroups: b.AllGroups, Owners: b.Owners}
	for _, text := range b.Allow {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return err
		}
		b.grant.Rules = append(b.grant.Rules, rule)
	}
	return auth.CheckGrant(b.grant)
}
