// Package agent serves the plugins of an extension.Host to an Envoy, as an external processor on a
// Unix socket.
package agent
