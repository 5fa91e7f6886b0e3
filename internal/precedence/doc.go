// Package precedence carries the order of another gateway's routes over to muster, for package convert and the
// Kubernetes controller. [Untie] turns that order into priorities, and a [Claim] tells whether the path of one
// Ingress would take the requests of another's.
//
// The package is pure.
package precedence
