// Package testcert makes self-signed certificates for tests of stored objects.
package testcert
