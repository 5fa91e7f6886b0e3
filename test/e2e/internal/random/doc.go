// Package random generates configurations and requests from a seed, for the tests that compare the
// data planes with each other and with package model.
//
// Configurations have the placeholders of package behaviour. Each plugin and each list of conditions
// has a line of its own, so that what muster refuses can be removed by its line.
package random
