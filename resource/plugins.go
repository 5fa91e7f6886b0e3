package resource

import "google.golang.org/protobuf/types/known/structpb"

// Where says what a plugin is configured on.
type Where int

// The places of a plugin.
const (
	WhereService Where = iota + 1
	WhereRoute
	WhereStreamRoute
	WhereGlobalRule
	WhereConsumer
	WhereCredential
	WhereMetadata
	WhereConsumerGroup
)

// String returns `service`, `stream route`, and so on.
func (w Where) String() string {
	switch w {
	case WhereService:
		return "service"
	case WhereRoute:
		return "route"
	case WhereStreamRoute:
		return "stream route"
	case WhereGlobalRule:
		return "global rule"
	case WhereConsumer:
		return "consumer"
	case WhereCredential:
		return "credential"
	case WhereConsumerGroup:
		return "consumer group"
	case WhereMetadata:
		return "plugin metadata"
	}
	return "unknown place"
}

// PluginSet knows the plugins and their configurations.
type PluginSet interface {
	// Check returns what is wrong with a plugin's configuration at a place: that
	// there is no such plugin, that it cannot be used there, or what its fields
	// lack. Paths are relative to the configuration (`rules[0].count`, "" for the
	// whole, see FieldPath); the caller puts `plugins.<name>` before them.
	// Implementations must not put into messages what may be a secret, which in a
	// broken configuration may also stand where a field's name belongs; must not
	// modify config; and must be safe for concurrent use.
	Check(plugin string, where Where, config *structpb.Struct) Problems
}

// PluginFields knows the fields of plugins' configurations. The PluginSet of muster's
// plugins does, too.
type PluginFields interface {
	// PublicFields returns the fields that never hold a secret, by their paths without
	// the positions in lists: `headers.remove`. The caller must not change it. It must be
	// safe for concurrent use.
	PublicFields(plugin string, where Where) map[string]bool
}

// PluginHints is a [PluginSet] whose advice depends on the other plugins of an object.
type PluginHints interface {
	// HintBeside returns a better hint for a problem from Check, or "". all has the object's plugins, and must not be changed.
	// It must be safe for concurrent use.
	HintBeside(p Problem, plugin string, where Where, all map[string]*structpb.Struct) string
}

// PluginTypes is a [PluginFields] that also knows the types of fields, by which the values of variables are read.
type PluginTypes interface {
	// FieldType returns the JSON Schema type of a field, or of its items if it is a list; empty if it is unknown. The path is as
	// in PublicFields. It must be safe for concurrent use.
	FieldType(plugin string, where Where, path string) string
}
