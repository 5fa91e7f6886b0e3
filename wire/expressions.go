package wire

// CEL expressions in the substitution formats that the compiler writes. The embedded
// gateway, which has no CEL interpreter, recognises them by their text. They run a regular
// expression only on the few requests that need one.
const (
	// HostExpression gives the Host without its port.
	HostExpression = `request.host.contains(':') && !request.host.endsWith(']') ? re.capture(request.host, '(.*):[0-9]*') : request.host`
	// PortExpression gives the port of the Host, or nothing.
	PortExpression = `request.host.contains(':') ? re.capture(request.host, '.*:([0-9]+)') : ''`
	// QueryExpression gives the query, and QueryMarkExpression the question mark before one.
	QueryExpression     = `request.query`
	QueryMarkExpression = `request.query != '' ? '?' : ''`
	// PathExpression gives the path without the parameters of its segments, as Tomcat and
	// others read it: `/admin;x/secret` is `/admin/secret`. It gives RefusedPath if that
	// leaves a dot segment or an empty one, or if more than five segments have parameters.
	PathExpression = `request.url_path.contains(';') ? (` +
		`request.url_path.matches(r'/\.\.?;|/;[!-.0-~]*/') || request.url_path.matches(r'(?:;[!-.0-~]*/[!-:<-~]*){5};') ? '` + RefusedPath + `' : ` +
		`re.extract(request.url_path, r'([!-:<-~]*)(?:;[!-.0-~]*)?([!-:<-~]*)(?:;[!-.0-~]*)?([!-:<-~]*)(?:;[!-.0-~]*)?([!-:<-~]*)(?:;[!-.0-~]*)?([!-:<-~]*)(?:;[!-.0-~]*)?', r'\1\2\3\4\5')) : ` +
		`request.url_path`
	// RefusalText is the body of a refusal: what the route's metadata under RefusalTexts says
	// to the response code details, or to the name of the RBAC policy in them; or the JSON
	// object in that name.
	RefusalText = `%CEL(xds.route_metadata.filter_metadata['` + RefusalTexts + `'][re.extract(response.code_details, r'(?:[^\[]*\[)?([^\]]*)\]?', r'\1')])%` +
		`%CEL(re.extract(response.code_details, r'[^{]*(\{.*\})\]', r'\1'))%`
	// RefusalTexts is the part of a route's metadata that holds texts of refusals.
	RefusalTexts = "refusals"
	// RefusedPath is the path in the route key of requests that are answered 400.
	RefusedPath = "..;"
	// IfHeaderExpression gives a text if a request has a header. Both are to be put in.
	IfHeaderExpression = `%%CEL('%s' in request.headers ? '%s' : '')%%`
	// BasicExpression gives the header Authorization if it holds a user and password.
	BasicExpression = `'authorization' in request.headers && request.headers['authorization'].startsWith('Basic ') ? request.headers['authorization'] : ''`
	// ChallengeExpression gives a text with a 401. It is to be put in.
	ChallengeExpression = `%%CEL(response.code == 401 ? '%s' : '')%%`
	// PlainPathExpression gives the segments of the path until one begins with a dot or needs escapes.
	PlainPathExpression = `re.capture(request.url_path, r'` + PlainPath + `')`
	PlainPath           = `((?:/[\w~-][\w.~-]*)*)(?:/.*)?`
	// LogoutExpression gives a text after a logout. It is to be put in.
	LogoutExpression = `%%CEL(response.code_details == 'oauth.sign_out' ? '%s' : '')%%`
	// LogoutAtProviderExpression gives what stands before it where the provider logs out, too.
	LogoutAtProviderExpression = `response.code_details == 'oauth.sign_out' ? re.capture(response.headers['location'], '(.*&post_logout_redirect_uri=).*') : ''`
	// CookieExpression gives the value of a cookie, whose name is to be put in.
	CookieExpression = `%%CEL('cookie' in request.headers && request.headers['cookie'].contains('%[1]s=') ? re.capture(request.headers['cookie'], '(?:.*; *)?%[1]s=([^;]*).*') : '')%%`
	// AddressExpression gives a header that looks like an address. Its name is to be put in.
	AddressExpression = `%%CEL('%[1]s' in request.headers && request.headers['%[1]s'].matches('^[0-9a-fA-F]*[.:][0-9a-fA-F.:]+$') ? request.headers['%[1]s'] : '')%%`
	// LastForwardedExpression gives the last address in X-Forwarded-For before the connection's own.
	LastForwardedExpression = `request.headers['x-forwarded-for'].contains(',') ? re.capture(request.headers['x-forwarded-for'], '(?:.*[, ])?((?:[0-9a-fA-F]*[.:][0-9a-fA-F.:]+)?)[^,]*,[^,]*') : ''`
	// TokenExpression gives the token in the header Authorization, which was found valid.
	TokenExpression = `re.capture(request.headers['authorization'], '[Bb]earer (.*)')`
)
