// Package overlap finds routes that take the same requests with the same precedence, so that an
// accident of naming decides which one serves them.
//
// The package is pure.
package overlap
