// Package names resolves host names and connects to them. A lookup does not share the deadline of its
// caller, so it outlasts a dead name server, and the last good addresses remain while DNS fails.
package names
