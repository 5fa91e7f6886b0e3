// Package keycloak runs Keycloak on loopback, and gives tests realms of their own in it. `make keycloak` installs it, and starts
// it once for all tests with the command withkeycloak.
package keycloak
