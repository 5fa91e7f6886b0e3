// Package expiry decides when a certificate, key or token is close to its expiry.
package expiry
