// Package expiry decides when a certificate, key or token is close to its expiry, and exports
// both times as metrics.
package expiry
