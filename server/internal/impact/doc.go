// Package impact tells what the difference between two views of a group means for requests: which routes it
// reaches, which requests it may move between routes, which guards it changes, and what would show that it fails.
//
// The package is pure.
package impact
