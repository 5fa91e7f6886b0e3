package builtin

import (
	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/limits"
	"github.com/musterhq/muster/extension/loggers"
	"github.com/musterhq/muster/extension/plugins"
)

// New returns a host with all plugins, in the order of their steps.
func New(env extension.Env) *extension.Host {
	h := extension.New(env)
	h.Add(plugins.Checks(h)...)
	// Limits count the requests that have passed the checks.
	h.Add(limits.Plugins(h)...)
	h.Add(plugins.Content()...)
	h.Add(loggers.Plugins(h)...)
	return h
}
