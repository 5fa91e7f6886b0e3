// Package claim describes the names for which an ssl asks an ACME issuer, and the secret in which a group keeps the certificate of each.
// The references to these secrets cannot be written in an object, so no plugin can read a key.
//
// The package is pure.
package claim
