// Package downstream is the old name of package relayapi.
//
// Deprecated: use [github.com/musterhq/muster/server/relayapi].
package downstream
