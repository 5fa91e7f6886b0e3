package model

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Model is a configuration. It is not safe for concurrent use.
type Model struct {
	file
	regexes map[string]*regexp.Regexp
}

type file struct {
	Services       []service
	GlobalRules    plugins  `yaml:"global_rules"`
	PluginConfigs  []shared `yaml:"plugin_configs"`
	ConsumerGroups []shared `yaml:"consumer_groups"`
	Consumers      []consumer
}

type service struct {
	Name     string
	Hosts    []string
	Upstream upstream
	Plugins  plugins
	Routes   []route
}

type route struct {
	Name           string
	Hosts, URIs    []string
	Methods        []string
	Priority       int
	Vars           []any
	RemoteAddrs    []string `yaml:"remote_addrs"`
	PluginConfigID string   `yaml:"plugin_config_id"`
	Plugins        plugins
}

// shared is a plugin config or a consumer group.
type shared struct {
	ID      string
	Plugins plugins
}

type consumer struct {
	Username string
	GroupID  string `yaml:"group_id"`
	Plugins  plugins
}

// upstream has one node, whose port is a placeholder such as $a.
type upstream struct{ Nodes map[string]int }

// backend returns the name of the node's placeholder.
func (u upstream) backend() string {
	_, name, _ := strings.Cut(slices.Collect(maps.Keys(u.Nodes))[0], "$")
	return name
}

type plugins map[string]*conf

// conf has the fields of all plugins.
type conf struct {
	Meta struct {
		Disable bool
		Filter  []any
	} `yaml:"_meta"`

	// Authentication, and the credentials of consumers.
	Header, Query, Key, Secret, Username, Password string

	KeyID             string    `yaml:"key_id"`
	SecretKey         string    `yaml:"secret_key"`
	AnonymousConsumer string    `yaml:"anonymous_consumer"`
	ClaimsToVerify    []string  `yaml:"claims_to_verify"`
	ClockSkew         int64     `yaml:"clock_skew"`
	AuthPlugins       []plugins `yaml:"auth_plugins"`

	// Restrictions.
	Type                                      string
	Whitelist, Blacklist, Allowlist, Denylist []string

	AllowedByMethods []struct {
		User    string
		Methods []string
	} `yaml:"allowed_by_methods"`
	BypassMissing   bool     `yaml:"bypass_missing"`
	BlockRules      []string `yaml:"block_rules"`
	CaseInsensitive bool     `yaml:"case_insensitive"`
	HeaderSchema    *schema  `yaml:"header_schema"`
	BodySchema      *schema  `yaml:"body_schema"`

	// Lua functions, which also read Header and Key.
	Phase string

	// Limits.
	Count, Burst int
	MaxBodySize  int `yaml:"max_body_size"`

	// real-ip.
	Source           string
	Recursive        bool
	TrustedAddresses []string `yaml:"trusted_addresses"`

	// forward-auth and opa.
	RequestHeaders      []string `yaml:"request_headers"`
	UpstreamHeaders     []string `yaml:"upstream_headers"`
	SendHeadersUpstream []string `yaml:"send_headers_upstream"`

	// Plugins that respond, rewrite or reroute.
	Abort *struct {
		Percentage *int
		Vars       [][]any
	}
	RegexURI []string `yaml:"regex_uri"`
	Method   string
	Headers  struct {
		Set    map[string]string
		Remove []string
	}
	Rules []struct {
		Match     []struct{ Vars []any }
		Upstreams []struct{ Upstream upstream } `yaml:"weighted_upstreams"`
	}
}

type schema struct{ Required []string }

// Parse reads a file in the format of adc, with the placeholders of package behaviour.
func Parse(text string) (*Model, error) {
	m := &Model{regexes: map[string]*regexp.Regexp{}}
	return m, yaml.Unmarshal([]byte(text), &m.file)
}

// Routes returns the names of all routes.
func (m *Model) Routes() []string {
	var names []string
	for _, s := range m.Services {
		for _, r := range s.Routes {
			names = append(names, r.Name)
		}
	}
	return names
}

func pluginsOf(all []shared, id string) plugins {
	for _, s := range all {
		if s.ID == id {
			return s.Plugins
		}
	}
	return nil
}

// merged returns the plugins of several objects. Later ones take precedence.
func merged(all ...plugins) plugins {
	out := plugins{}
	for _, p := range all {
		maps.Copy(out, p)
	}
	return out
}

func (m *Model) regex(pattern string) *regexp.Regexp {
	if m.regexes[pattern] == nil {
		m.regexes[pattern] = regexp.MustCompile(pattern)
	}
	return m.regexes[pattern]
}
