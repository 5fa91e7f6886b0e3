// Package consul runs a real Consul, or a cluster of three, on loopback, for the end-to-end tests and the benchmarks.
package consul
