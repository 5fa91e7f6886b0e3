// Package acme obtains and renews the certificates of ssls with acme (RFC 8555).
//
// The replicated state has a record for each issuer's account and for each name. The leader compares them with the groups' claims
// once a second, so nothing but the records must survive a restart. Any server can report the status. DESIGN.md has the reasons.
package acme
