// Package dependency tracks which external services of a process are failing: Redis, OPA, identity
// providers and log stores for a data plane; secret managers and identity providers for a server.
//
// Callers report the outcome of each call. A [Tracker] exports the failing services as metrics, and
// lists them for `muster dp status`. It starts no goroutine.
package dependency
