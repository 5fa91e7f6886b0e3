// Package probesocket writes and reads the transport socket of a cluster's active check, where it differs from that of requests.
// The package is pure.
package probesocket
