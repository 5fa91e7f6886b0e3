package downstream

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/relayapi"
)

// Old names of the types in package relayapi.
type (
	// Deprecated: use [relayapi.Config].
	Config = relayapi.Config
	// Deprecated: use [relayapi.Groups].
	Groups = relayapi.Groups
	// Deprecated: use [relayapi.Service].
	Service = relayapi.Service
)

// New returns a Service.
//
// Deprecated: use [relayapi.New].
func New(cfg Config) *Service { return relayapi.New(cfg) }

// Wanted reports whether a relay with these group names and labels follows a group.
//
// Deprecated: use [relayapi.Wanted].
func Wanted(g *musterv1.RelayedGroup, names []string, labels map[string]string) bool {
	return relayapi.Wanted(g, names, labels)
}
