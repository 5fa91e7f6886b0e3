// Package auth answers who is calling and what they may do.
//
// Operators present an API key (metadata or header `x-api-key`, or
// `authorization: Bearer`). Keys are random and kept only as SHA-256 hashes, in the
// replicated state and in a server's key file, of mode 0600. A key has a name, which
// becomes the author of the revisions it commits, and a grant: a [Role] for some groups or
// all, and rules beyond it. People present an ID token in its place, and can have several grants.
//
// An [Authenticator] intercepts every gRPC call: it identifies the caller, decides by the
// caller's grant, the method and the request, and passes a [Record] of the ended call to
// Config.Audit. For callers who may not see a group, it does not exist.
//
// Data planes present a client certificate whose URI SAN
// `spiffe://<trust-domain>/group/<group>/node/<id>` must name the group and
// node that they ask for. Without TLS there is no identity, so plaintext is
// allowed on loopback only (see [CheckListen]).
package auth
