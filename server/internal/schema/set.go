package schema

import (
	"sync"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// Set is a server's plugins with their schemas. Each takes about 100 ms to build, so it is kept.
type Set struct {
	*plugin.Plugins
	byLevel [level.Newest + 1]func() *musterv1.GetSchemaResponse
}

// NewSet returns a Set that builds a level's schema when it is first requested.
func NewSet(plugins *plugin.Plugins) *Set {
	s := &Set{Plugins: plugins}
	for l := range s.byLevel {
		s.byLevel[l] = sync.OnceValue(func() *musterv1.GetSchemaResponse { return describe(plugins, level.Level(l)) })
	}
	return s
}

// Of returns the schema of a group's files, which the caller must not change. Unless plugins is a Set, it has none.
func Of(plugins resource.PluginSet, l level.Level) *musterv1.GetSchemaResponse {
	if s, ok := plugins.(*Set); ok {
		return s.byLevel[min(l, level.Newest)]()
	}
	return describe(nil, l)
}
