// Package login gets a person's ID token from an OpenID Connect provider, by a browser on this
// machine (RFC 8252) or a code for another device (RFC 8628), keeps it in a file and renews it.
package login
