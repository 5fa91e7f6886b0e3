package acme

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	acmez "github.com/mholt/acmez/v3/acme"

	"github.com/musterhq/muster/internal/claim"
)

const (
	defaultMaxNames = 100
	defaultDNSWait  = time.Minute
	maxDNSWait      = time.Hour
)

// Issuer is an account at a CA, and the names that groups may claim with it, as the servers' secrets file has them.
type Issuer struct {
	// URL is the CA's directory.
	URL         string `yaml:"url"`
	AcceptTerms bool   `yaml:"accept_terms"`
	// Names are exact, `*.example.com` for any depth below that name, or `*`.
	Names []string `yaml:"names"`
	// MaxNames bounds the names of each group, including dropped ones that still have records.
	MaxNames   int            `yaml:"max_names"`
	Email      string         `yaml:"email"`
	CAFile     string         `yaml:"ca_file"`
	Profile    string         `yaml:"profile"`
	EABKeyID   string         `yaml:"eab_key_id"`
	EABKeyFile string         `yaml:"eab_key_file"`
	DNSCommand string         `yaml:"dns_command"`
	DNSWait    *time.Duration `yaml:"dns_wait"`

	// Serves reports whether a group may use the issuer.
	Serves func(group string) bool `yaml:"-"`
}

var namePattern = regexp.MustCompile(`^(?i:\*|(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*)$`)

// Check reports what is wrong with the fields. It reads no file.
func (i *Issuer) Check() error {
	at, err := url.Parse(i.URL)
	bad := slices.IndexFunc(i.Names, func(name string) bool { return !namePattern.MatchString(name) })
	switch {
	case err != nil || at.Scheme != "https" || at.Host == "" || at.User != nil:
		return errors.New("url must be the https URL of the CA's directory")
	case !i.AcceptTerms:
		return errors.New("read the CA's terms of service, and set accept_terms: true")
	case len(i.Names) == 0:
		return errors.New("it allows no name: list at least one in names, such as example.com or *.example.com")
	case bad >= 0:
		return fmt.Errorf("names: %q is neither a DNS name in ASCII, nor one after *., nor *", i.Names[bad])
	case i.DNSCommand != "" && slices.Contains(i.Names, "*"):
		return errors.New(`names: with dns_command, "*" would give every group the keys of all zones; list the zones`)
	case i.MaxNames < 0:
		return errors.New("max_names must not be negative")
	case (i.EABKeyID == "") != (i.EABKeyFile == ""):
		return errors.New("eab_key_id and eab_key_file need each other")
	case i.DNSWait != nil && (i.DNSCommand == "" || *i.DNSWait < 0 || *i.DNSWait > maxDNSWait):
		return errors.New("dns_wait needs dns_command, and must be between 0s and 1h")
	}
	return nil
}

func (i *Issuer) maxNames() int { return cmp.Or(i.MaxNames, defaultMaxNames) }

func (i *Issuer) dnsWait() time.Duration {
	if i.DNSWait == nil {
		return defaultDNSWait
	}
	return *i.DNSWait
}

func (i *Issuer) challengeType() string {
	if i.DNSCommand != "" {
		return acmez.ChallengeTypeDNS01
	}
	return acmez.ChallengeTypeHTTP01
}

func (i *Issuer) allows(name string) bool {
	return slices.ContainsFunc(i.Names, func(pattern string) bool {
		suffix, wildcard := strings.CutPrefix(strings.ToLower(pattern), "*")
		return suffix == name || (wildcard && strings.HasSuffix(name, suffix))
	})
}

// Refusal says why a claim or a request is refused, in words for the group's users.
type Refusal struct{ Reason, Remedy string }

func (r *Refusal) Error() string { return r.Reason + "; " + r.Remedy }

// Issuers has issuers by their names without `acme/`. It is nil if they cannot be read.
type Issuers map[string]*Issuer

// permit returns the issuer of a group's claim, or why the group may not make it. The group learns nothing about others' issuers.
func (all Issuers) permit(group string, c claim.Claim) (*Issuer, *Refusal) {
	switch i := all[c.Issuer]; {
	case all == nil:
		return nil, &Refusal{"the servers' secrets file cannot be read", "an admin finds the reason in the servers' logs"}
	case i == nil || !i.Serves(group):
		return nil, &Refusal{
			fmt.Sprintf("the servers have no issuer %s for this group", c.Issuer),
			fmt.Sprintf("an admin adds the manager acme/%s, with %s in its groups, to the secrets_file of every server", c.Issuer, group),
		}
	case !i.allows(c.Name) || c.Name == "*":
		return nil, &Refusal{fmt.Sprintf("the issuer %s does not allow the name %s", c.Issuer, c.Name), "correct the name, or have an admin add it to the issuer's names"}
	case strings.HasPrefix(c.Name, "*") && i.DNSCommand == "":
		return nil, &Refusal{fmt.Sprintf("the wildcard %s needs DNS-01, but the issuer %s has no dns_command", c.Name, c.Issuer), "list the names, or use an issuer that has one"}
	default:
		return i, nil
	}
}

func (i *Issuer) tooManyNames(name string) *Refusal {
	return &Refusal{
		fmt.Sprintf("the issuer %s allows a group %d names, and dropped ones count until their records expire", name, i.maxNames()),
		"have an admin raise its max_names, or run `muster acme forget " + name + "`",
	}
}
