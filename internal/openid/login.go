package openid

// CookiesHeader is the private header that holds the prefix of a login's cookie names.
const CookiesHeader = "x-muster-login-cookies"

// MaxFlows is how many unfinished logins a browser keeps cookies for. The expressions repeat it.
const MaxFlows = 8

// CEL expressions of logins. The embedded gateway recognizes them by their text.
const (
	// crowded holds for a redirect to the provider when the browser already has MaxFlows unfinished logins.
	crowded = `response.code_details == 'oauth.missing_credentials' && 'cookie' in request.headers && ` +
		`request.headers['cookie'].matches(r'(?:_state\.\C*){8}') && `
	background = `('sec-fetch-mode' in request.headers && request.headers['sec-fetch-mode'] != 'navigate')`
	oldestFlow = crowded + `!` + background + ` ? re.extract(request.headers['cookie'], r'\C*?(login_[0-9a-f]+_)state(\.[0-9a-f-]+)=\C*', r'\1`

	// Deleted follows the name of a cookie in a Set-Cookie that deletes it.
	Deleted = `=; path=/; Max-Age=0; secure`
	// NoFlowCookie changes nothing in a browser.
	NoFlowCookie = `login_none` + Deleted

	// NoFlowExpression gives NoFlowCookie, to replace the cookies of one more login that a script or an
	// image started. Nobody can finish such a login, and it must not displace one in progress.
	NoFlowExpression = crowded + background + ` ? '` + NoFlowCookie + `' : ''`
	// DropStateExpression and DropVerifierExpression delete the cookies of the oldest unfinished login
	// when any other request starts one more.
	DropStateExpression    = oldestFlow + `state\2` + Deleted + `') : ''`
	DropVerifierExpression = oldestFlow + `verifier\2` + Deleted + `') : ''`

	// CallbackExpression gives CallbackCookie for the path to which the provider redirects. It is a format for
	// an operator, ` == ` or `.endsWith`, and that path.
	CallbackExpression = `request.url_path%s('%s') ? '` + CallbackCookie + `' : ''`
	// CallbackCookie marks a request that the login must handle although it has no session.
	CallbackCookie = `login_callback=1`

	// NoIDTokenExpression holds when a session is refused because a refresh left it without an ID token.
	NoIDTokenExpression = `response.code_details == 'jwt_authn_access_denied{Jwt_is_missing}' && '` + CookiesHeader + `' in request.headers`
)

// EscapedPercent is a percent sign in the text of an expression. The sign itself would end the operator of the format.
const EscapedPercent = `\x25`

// A callback is stale if the browser lacks the cookie of its login: the login is finished, has expired, or began elsewhere. The URL
// in its state is then unverified, and must not be used.
const (
	// StaleCallback is the response code detail of Envoy's refusal. Unlike others it has spaces; only logs replace them.
	StaleCallback = "CSRF token validation failed"
	// StalePage is the body for a browser without a session. A redirect would loop if the browser refuses cookies, as over plain HTTP.
	// Listeners hold the text, so changing it drains connections.
	StalePage     = `This login has expired, or was already used. Logins also need HTTPS and cookies. <a href="/">Start again</a>`
	StalePageType = "text/html; charset=utf-8"

	// StaleExpression holds for that refusal, and StaleWithSessionExpression if the browser also has a session
	// or can refresh one.
	StaleExpression            = `response.code_details == '` + StaleCallback + `'`
	StaleWithSessionExpression = StaleExpression + ` && (` + hasCookie + `session=')) || ` + hasCookie + `refresh=')))`

	// hasCookie lacks the end of the cookie's name. Envoy's CEL cannot concatenate.
	hasCookie = `request.headers['cookie'].contains(re.extract(request.headers['` + CookiesHeader + `'], '(.+)', r'\1`
)
