// Package rawhttp is an HTTP client and server for tests that look at the bytes. Unlike net/http it adds, removes and
// respells nothing, and a test decides when each part of a message is written or read.
package rawhttp
