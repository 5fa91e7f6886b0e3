// Package debugsocket serves Go's profiles of a gateway or an agent on a Unix socket that only its user can open.
// They are never on a port, because a route can reach any port of its data plane's machine.
package debugsocket
