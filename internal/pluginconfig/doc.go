// Package pluginconfig encodes and decodes the JSON that configures plugins written in Go.
//
// A data plane must not run a plugin with a field that it does not know, since that field may be
// what keeps requests out. Servers of feature level 2 also passed on whatever else users had
// written, so only configurations that Encode has marked are decoded strictly.
package pluginconfig
