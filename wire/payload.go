package wire

import "net/url"

// How jwt-auth with store_in_ctx shows Lua code a token's payload.
const (
	// PayloadHeader holds a [PayloadPrefix], and then the payload of the verified token in base64url.
	PayloadHeader = PrivateHeaderPrefix + "payload"
	// PayloadKey has that prefix in the route's metadata under JWTSignature. Without it the header is not written.
	PayloadKey = "prefix"
)

// PayloadPrefix names the owner of jwt-auth, "" for the group's own editors. No prefix begins another.
func PayloadPrefix(owner string) string { return url.QueryEscape(owner) + ":" }
