// Package supervisor owns the life cycle of an Envoy. It restarts Envoy when it exits, performs a
// hot restart when the binary is replaced, returns to the previous binary if the new one fails, and
// drains Envoy before it stops it.
package supervisor
