// Package impact tells what the difference between two views of a group means for requests: which routes it
// reaches, which requests it may move between routes, and which guards it changes.
//
// The package is pure.
package impact
