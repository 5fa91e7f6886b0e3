package openid

const (
	// BearerExpression gives a replacement for the header Authorization, or nothing.
	// Envoy looks for "Bearer " anywhere in the header and in one spelling, but the scheme is the first word
	// and is case-insensitive (RFC 9110, section 11.1). Without it, a token that was not verified could reach
	// the upstream in front of a valid one. The embedded gateway recognizes it by its text.
	BearerExpression = `!('authorization' in request.headers) || ` + authorization + `.startsWith('Bearer ') ? '' : ` +
		authorization + `.matches(r'^(?i)bearer ') ? re.extract(` + authorization + `, r'^\w+ (\C*)', r'Bearer \1') : ` +
		authorization + `.contains('earer ') ? '` + NoBearer + `' : ''`
	// NoBearer replaces a header in which a bearer token follows other text.
	NoBearer = "invalid"

	authorization = `request.headers['authorization']`
)
