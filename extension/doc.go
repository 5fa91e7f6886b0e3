// Package extension runs the plugins that Envoy cannot do alone. Each is written once, in Go. The
// embedded gateway calls it directly; Envoy reaches it in `muster agent`, by one ext_proc call for
// all plugins of a request.
//
// A [Host] holds the plugins and their configurations. Package builtin makes one with all plugins,
// and package agent serves it to Envoy. DESIGN.md has the reasons.
package extension
