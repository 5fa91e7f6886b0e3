// Package plugin holds API7's plugins. A Plugin value, in a file of its own, says
// everything about one: what its configuration may hold, which Envoy filters it needs
// and what it becomes there, which variables it sets and decides by, its position in a trace,
// and which fields belong to an environment. All lists them, and the rest is derived: the chain of
// filters, checks, secrecy and the reference page.
//
// A field that Envoy cannot honour is refused with the reason, and so is a mistyped one. What has
// no effect is warned of; nothing is ignored in silence.
//
// The package is pure, and everything in it is safe for concurrent use.
package plugin
