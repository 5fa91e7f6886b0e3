// Package closed replaces what cannot be converted or is invalid by valid objects that admit nobody.
//
// Leaving a route out is not safe: a wider route, which may lack its access control, would take its
// requests. A closed route stays in place, matches at least those requests, and responds with 503.
// [Partial] decides when closing is not enough, so that `apply --skip-invalid` must apply nothing.
//
// The package is pure: no I/O, goroutines or clock.
package closed
