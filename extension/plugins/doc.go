// Package plugins holds the plugins that check and change requests in a data plane, a file for each.
// Their fields, defaults and descriptions are in server/compile/plugin.
package plugins
