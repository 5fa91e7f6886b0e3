// Package translate turns the objects of a Kubernetes cluster into a Plan: the objects of a muster
// group, the Services of Gateways, and the status of each object.
//
// It decides what attaches to what, who may refer to what, and where backends are. What matches,
// filters and annotations become is package convert's.
//
// All Gateways of a group share its data planes. Each port of a Gateway is a listener of the group on
// a port of its own, to which the Gateway's Service leads. Ingresses have the listeners http and https.
//
// A host belongs to the namespace of the oldest object that names it (hosts.go, certificates.go). A
// Plan is updated in steps that run only when what they read has changed (steps.go).
//
// The package is pure: no I/O, goroutines or clock.
package translate
