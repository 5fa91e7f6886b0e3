package openid

import "google.golang.org/protobuf/types/known/structpb"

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

// Introspects reports whether a configuration asks the provider about tokens. Without the field introspect, one for bearer
// tokens does unless it says to verify them with keys.
func Introspects(config map[string]*structpb.Value) bool {
	if given := config["introspect"]; given != nil {
		return given.GetBoolValue()
	}
	hasKeys := config["use_jwks"].GetBoolValue() || config["public_key"].GetStringValue() != "" || config[keys].GetStringValue() != ""
	return config["bearer_only"].GetBoolValue() && !hasKeys
}

// AudienceMatch returns the field claim_validator.audience.match_with_client_id, nil if it is left out.
func AudienceMatch(config map[string]*structpb.Value) *structpb.Value {
	return fieldsOf(fieldsOf(config["claim_validator"])["audience"])["match_with_client_id"]
}
