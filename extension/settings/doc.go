// Package settings holds the parts of plugins' configurations that the compiler and data planes must
// read alike, so that no data plane refuses what a server took. It is pure.
package settings
