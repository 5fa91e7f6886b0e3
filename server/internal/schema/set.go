package schema

import (
	"sync"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// Set is a server's plugins with their schema. That takes about 100 ms to build, so it is kept.
type Set struct {
	*plugin.Plugins
	schema func() *musterv1.GetSchemaResponse
}

// NewSet returns a Set that builds the schema when it is first requested.
func NewSet(plugins *plugin.Plugins) *Set {
	return &Set{plugins, sync.OnceValue(func() *musterv1.GetSchemaResponse { return describe(plugins) })}
}

// Of returns the schema of a group's files, which the caller must not change. Unless plugins is a Set, it has none.
func Of(plugins resource.PluginSet) *musterv1.GetSchemaResponse {
	if s, ok := plugins.(*Set); ok {
		return s.schema()
	}
	return describe(nil)
}
