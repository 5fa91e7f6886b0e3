package openid

// Checks of a verified token that Envoy's jwt_authn lacks. An expression writes its verdict
// into a private header, which a policy demands. The embedded gateway recognizes the expressions by their text.
const (
	// TokenHeader and TokenClaims are the keys under which jwt_authn notes the parts of a token.
	TokenHeader, TokenClaims = "header", "claims"
	// Valid and Ended are the verdicts. There is none for a token that lacks what is checked.
	Valid, Ended = "valid", "ended"

	// AlgorithmExpression is a format for the algorithm that a token must have.
	AlgorithmExpression = noted + `['` + TokenHeader + `']['alg'] == '%s' ? '` + Valid + `' : ''`
	// LifetimeExpression is a format for the claim with the start of a session, and the seconds that it lasts.
	LifetimeExpression = `double(int(request.time)) < ` + noted + `['` + TokenClaims + `']['%s'] + %d.0 ? '` + Valid + `' : '` + Ended + `'`

	// EndedPolicy refuses a session that has ended. EndedExpression holds for that refusal, which becomes a new login.
	EndedPolicy     = "302:session_ended"
	EndedExpression = `response.code_details == 'rbac_access_denied_matched_policy[` + EndedPolicy + `]'`

	noted = `metadata.filter_metadata['envoy.filters.http.jwt_authn']`
)
