package settings

import "github.com/musterhq/muster/wire"

const (
	// RewriteGroups is the plugin in data planes that finds the groups of proxy-rewrite's regex_uri.
	RewriteGroups = "proxy-rewrite-groups"
	// GroupHeader, followed by a number, is the request header in which it writes a group.
	GroupHeader = wire.PrivateHeaderPrefix + "group-"
)

// Rewrite is the part of proxy-rewrite that data planes compute.
type Rewrite struct {
	URI string `json:"uri,omitempty"`
	// Pairs are regular expressions, each followed by its replacement.
	Pairs []string `json:"regex_uri,omitempty"`
	// Groups lists the headers that RewriteGroups writes.
	Groups []string `json:"groups,omitempty"`
}
