// Package idp identifies people by the ID tokens of an OpenID Connect provider. A file names the
// provider and gives roles to its groups and people.
//
// Servers keep no sessions: each call carries the token, and its roles come from the file as it is
// then. So every server accepts a token, also while it is cut off from the others or the provider.
package idp
