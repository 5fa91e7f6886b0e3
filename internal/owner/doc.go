// Package owner reads and writes the label that gives an object an owner. The package is pure.
//
// An owned object changes only in a request that names its owner; server/internal/ownership has those rules.
package owner
