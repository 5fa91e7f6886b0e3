// Package overlap compares the requests of routes. [Finder] finds ties: routes with the same host, path and priority
// that can match one request, so that the number of conditions or an id decides which one serves it. [Index] finds the
// routes whose requests a new one may take.
//
// The package is pure.
package overlap
