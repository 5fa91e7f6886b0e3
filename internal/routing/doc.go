// Package routing is the contract between the compiler, which explains how a request is handled, and
// the embedded gateway, whose matcher it uses for that. Neither imports the other.
package routing
