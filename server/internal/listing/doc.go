// Package listing searches, filters, counts and pages the lists of the admin API.
//
// The package is pure.
package listing
