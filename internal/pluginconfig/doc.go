// Package pluginconfig encodes and decodes the JSON that configures plugins written in Go.
//
// A data plane must not run a plugin with a field that it does not know, since that field may be
// what keeps requests out. A cache that 0.2 filled also has whatever else users had
// written, so only configurations that Encode has marked are decoded strictly.
package pluginconfig
