package discovery

import "github.com/musterhq/muster/internal/release"

const _ = uint(8 - release.Current)

// Rules tell a data plane of 0.7 to treat a registry's responses as this release always does. Caches have them too, so a reader must accept them.
type Rules struct {
	// BelieveEmpty says that an empty list from a healthy registry removes the nodes.
	BelieveEmpty bool `json:"believe_empty,omitempty"`
	// IgnoreOverride says that only the field status says whether an instance is up.
	IgnoreOverride bool `json:"ignore_override,omitempty"`
}

// RulesOf returns the rules for a type of registry.
func RulesOf(registryType string) Rules {
	return Rules{BelieveEmpty: true, IgnoreOverride: registryType == Eureka}
}
