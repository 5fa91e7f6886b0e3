// Package overlap finds routes that take the same requests with the same precedence, so that an
// accident of naming decides which one serves them. [Index] finds the routes whose requests a new one may take.
//
// The package is pure.
package overlap
