package level

// These change what a group at the level does with configurations that lower levels accept:
const (
	// RefusedBypasses: A change is rejected if it lets a route take requests from one with the
	// [same path and priority](../change/files.md#routes-with-the-same-path) whose guard it lacks. Stored routes are served as before.
	RefusedBypasses Feature = 5
	// StrictKeys: `key-auth` responds with 401 to an empty header beside a key in the query, and to a query parameter that is repeated or
	// has an unescaped `+`.
	StrictKeys Feature = 5
	// APISIXChallenges: `key-auth` sends `WWW-Authenticate` without a `realm` too, `multi-auth` sends that of its last plugin, and a 401 of the
	// upstream or of another plugin gets none. List `basic-auth` last if browsers are to ask for a password.
	APISIXChallenges Feature = 5
	// TokenChecks: `openid-connect` enforces the timeouts of a `session`, and `token_signing_alg_values_expected` with `use_jwks`.
	// Below the level, new objects cannot have them, and stored ones are served without.
	TokenChecks Feature = 5
	// CustomIDs: Upstreams get a consumer's label `custom_id` in `X-Consumer-Custom-ID`. About 10,000 consumers of a group can have one.
	CustomIDs Feature = 5
)

// A group at the level also gets these:
const (
	// BasicSpellings: `basic-auth` accepts base64 without padding, and a line break after the password.
	BasicSpellings Feature = 5
	// SecretDocuments: Servers also read a discovery document whose URL is a secret.
	SecretDocuments Feature = 5
)
