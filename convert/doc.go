// Package convert turns the configuration of other gateways into muster's objects:
// Kong's declarative files, Kubernetes manifests and OpenAPI documents.
//
// Files reads texts, recognises their formats and returns the objects, in canonical
// form, with a problem for each thing that could not be carried over. A format is a
// file of this package. What a reader does not ask for is reported by itself: see
// value. Plugins go into objects only as far as the PluginSet takes them. A route that
// cannot be converted, or would lose a guard, stays and responds with 503.
// [Result.Outcomes] says which objects are exact, changed or closed.
//
// Cluster does the same for the controller of a running Kubernetes cluster.
//
// The package is pure: no I/O, goroutines or clock.
package convert
