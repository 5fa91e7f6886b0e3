// Package muster is the root of the control plane's module, and holds no code. The program is cmd/muster. The
// libraries are client, for the admin API, and dataplane, for your own proxy. docs/architecture.md is the map of
// the rest, and this package's tests keep it true.
package muster
