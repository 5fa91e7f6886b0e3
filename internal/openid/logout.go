package openid

// CEL expressions for logouts. The embedded gateway recognizes them by their text.
const (
	// PageParameter begins the last parameter of the URL to which a data plane redirects a logout.
	PageParameter = "&post_logout_redirect_uri="
	// NoPageExpression gives that URL without the parameter. Envoy has a field for this, but not in 1.37.
	NoPageExpression = `response.code_details == 'oauth.sign_out' ? re.capture(response.headers['location'], '(.*)` + PageParameter + `.*') : ''`

	// KeepIDTokenExpression repeats the Set-Cookie of the ID token with the lifetime of the refresh token, so that a logout has an
	// id_token_hint for as long as the session can be refreshed. Envoy lets the cookie expire with the token.
	KeepIDTokenExpression = setsSession + `.matches(r'` + idAndRefresh + `') ? re.extract(` + setCookies + `, r'` + idAndRefresh + `', r'\1\2') : ''`
	// RefreshInTimeExpression gives the ID token's lifetime to another cookie without which a session is refreshed. Otherwise an
	// ID token that expires before the access token would be refused.
	RefreshInTimeExpression = setsSession + `.matches(r'` + expiresAndID + `') ? re.extract(` + setCookies + `, r'` + expiresAndID + `', r'\1\2') : ''`
	// ExpiredIDTokenExpression holds when a session is refused because a refresh did not replace the kept ID token.
	ExpiredIDTokenExpression = `response.code_details == 'jwt_authn_access_denied{Jwt_is_expired}' && '` + CookiesHeader + `' in request.headers`

	// setCookies has all Set-Cookie headers, joined by commas. Envoy writes them in the order expires, access, id, refresh.
	setCookies  = `response.headers['set-cookie']`
	setsSession = `'set-cookie' in response.headers && ` + setCookies + `.contains('_refresh=') && ` + setCookies
	// These capture the name and value of the first cookie, and the attributes of the second.
	idAndRefresh = `(login_[0-9a-f]+_id=[\w.-]+);[^,]*,\w+_refresh=[\w.-]+(;path=[^,]*)`
	expiresAndID = `(login_[0-9a-f]+_expires=\d+);\C*?,\w+_id=[\w.-]+(;path=[^,]*)`
)
