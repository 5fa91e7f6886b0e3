package wire

import "fmt"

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
	// BreakerExpression selects the responses of requests that found no node, on routes that have
	// BreakerKey among their RefusalTexts.
	BreakerExpression = `response.code_details == 'no_healthy_upstream' && '` + BreakerKey + `' in xds.route_metadata.filter_metadata['` + RefusalTexts + `']`
	BreakerKey        = "502"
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
	// AnyCaseBasicExpression is BasicExpression for the word Basic in any case, which it rewrites.
	AnyCaseBasicExpression = `!('authorization' in request.headers) ? '' : request.headers['authorization'].startsWith('Basic ') ? request.headers['authorization'] : ` +
		`request.headers['authorization'].matches('^(?i:basic) [!-~]*$') ? re.extract(request.headers['authorization'], '[A-Za-z]+ (.*)', r'Basic \1') : ''`
	// ChallengeExpression gives a text with a 401. It is to be put in.
	ChallengeExpression = `%%CEL(response.code == 401 ? '%s' : '')%%`
	// PlainPathExpression gives the segments of the path until one begins with a dot or needs escapes.
	PlainPathExpression = `re.capture(request.url_path, r'` + PlainPath + `')`
	PlainPath           = `((?:/[\w~-][\w.~-]*)*)(?:/.*)?`
	// AbortedExpression gives a text with the responses of the fault filter.
	AbortedExpression = `response.code_details == 'fault_filter_abort' ? '1' : ''`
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

// Expressions that match bytes. Envoy compiles a regular expression for each call, and one with
// \C in about two thirds of the time of one that matches UTF-8.
const (
	// BytewiseHostExpression gives the same as HostExpression. An anchored re.extract costs less than re.capture.
	BytewiseHostExpression = `!request.host.contains(':') ? request.host : request.host.matches(':[0-9]*$') ? re.extract(request.host, r'^(\C*):', r'\1') : ` +
		`request.host.endsWith(']') ? request.host : ''`
	// OtherPortExpression gives the port of the Host, unless it is the local port. RouteKeyHeader must hold a colon
	// and the local port.
	OtherPortExpression = `request.host.contains(':') && !request.host.endsWith(request.headers['` + RouteKeyHeader + `']) ? re.capture(request.host, r'\C*:(\d+)') : ''`
	// CheckedPathExpression is PathExpression, but gives RefusedPath for what nginx refuses: a method such as one
	// in lower case, and a % that begins no escape. IIS would read /%u0061dmin as /admin. A literal % would end the format.
	CheckedPathExpression = `request.method.matches('^[A-Z_-]+$') && ` +
		`!(request.url_path.contains('\x25') && request.url_path.matches('\x25[0-9A-Fa-f]?(?:[^0-9A-Fa-f]|$)')) ? (` +
		PathExpression + `) : '` + RefusedPath + `'`
	// BytewiseRefusalText gives the same as RefusalText, with at most one regular expression.
	BytewiseRefusalText = `%CEL(response.code_details.contains('{') ? re.capture(response.code_details, r'[ -z]*(\{\C*\})\]') : ` +
		`xds.route_metadata.filter_metadata['` + RefusalTexts + `'][response.code_details.endsWith('[403:ip-restriction]') ? '403:ip-restriction' : ` +
		`response.code_details.endsWith(']') ? re.capture(response.code_details, r'\w*\[(\C*)\]') : response.code_details])%`
	// RouteChallengeExpression gives the route's ChallengeKey with a 401. Without one it gives BasicChallenge
	// if basic credentials were refused.
	RouteChallengeExpression = `response.code != 401 ? '' : '` + Credentials + `' in ` + ofRoute + ` ? ` + ofRoute + `['` + Credentials + `']['` + ChallengeKey + `'] : ` +
		`request.headers['` + PrivateHeaderPrefix + `key'].startsWith('` + BasicKeyPrefix + `') ? '` + BasicChallenge + `' : ''`
	// RouteAddressExpression gives the client's address from the header that the route's RealIP names, and
	// nothing if there is none.
	RouteAddressExpression = `!('` + RealIP + `' in ` + ofRoute + `) ? '' : ` +
		addressHeader + ` == 'x-forwarded-for' ? (request.headers['x-forwarded-for'].contains(',') ? re.extract(request.headers['x-forwarded-for'], r'` + LastForwardedPattern + `', r'\1\2\3') : '') : ` +
		`re.extract(request.headers[` + addressHeader + ` in request.headers ? ` + addressHeader + ` : ` + ofRoute + `['` + RealIP + `']['` + SpellingKey + `']], r'` + AddressPattern + `', r'\1\2\3')`

	ofRoute       = `xds.route_metadata.filter_metadata`
	addressHeader = ofRoute + `['` + RealIP + `']['` + HeaderKey + `']`
)

// Parts of a route's metadata that the expressions of filters read, and their keys. Envoy would parse an
// expression in a route again with each change of any route.
const (
	Credentials  = "credentials"
	ChallengeKey = "challenge" // the value of WWW-Authenticate
	// BasicChallenge is the challenge of basic-auth with the default realm. Such routes need no metadata.
	BasicChallenge = `Basic realm="basic"`
	// BasicKeyPrefix begins the private header with the key if that holds basic credentials.
	BasicKeyPrefix = "Bearer  basic/"

	RealIP      = "real-ip"
	HeaderKey   = "header"   // the header with the client's address
	SpellingKey = "spelling" // the header that is read if that one is missing
)

// PlainHTTP is the part of a route's metadata, and the key in it, that says whether the route redirects to HTTPS or cannot
// solve ACME challenges. The rules that refuse plain HTTP read it.
const PlainHTTP = "plain-http"

// Regular expressions of RouteAddressExpression. One of their three groups is the address: `192.0.2.7`,
// `2001:db8::1` or `[2001:db8::1]`. The first and last may have a port.
const (
	AddressPattern = `^` + address + `$`
	// LastForwardedPattern matches X-Forwarded-For, which ends in the connection's own address. \C matches
	// any byte: a client's invalid UTF-8 must not hide what a proxy has appended.
	LastForwardedPattern = `^(?:\C*,)? *` + address + ` *,[.-~ ]*$`

	address = `(?:(?:([0-9.]+)|\[([0-9.:a-fA-F]+)\])(?::` + port + `)?|([0-9a-fA-F]*:[0-9a-fA-F]*:[0-9.:a-fA-F]*))`
	port    = `(?:[1-9]\d{0,3}|[1-5]\d{4}|6(?:[0-4]\d{3}|5(?:[0-4]\d\d|5(?:[0-2]\d|3[0-5]))))` // 1 to 65535
)

const (
	// StrictPathExpression is CheckedPathExpression, but also gives RefusedPath for TRACE and for two credentials.
	StrictPathExpression = `request.method == 'TRACE' || 'authorization' in request.headers && request.headers['authorization'].contains(',') && ` +
		`request.headers['authorization'].matches(r'` + TwoCredentialsPattern + `') ? '` + RefusedPath + `' : (` + CheckedPathExpression + `)`
	// PooledPathExpression is StrictPathExpression, but also gives RefusedPath for NTLM. That logs in a connection to a node,
	// which other clients use too. Envoys get it in place of StrictPathExpression.
	PooledPathExpression = `request.method == 'TRACE' || 'authorization' in request.headers && (` +
		`request.headers['authorization'].contains(',') && request.headers['authorization'].matches(r'` + TwoCredentialsPattern + `') || ` +
		`(request.headers['authorization'].startsWith('N') || request.headers['authorization'].startsWith('n')) && ` +
		`request.headers['authorization'].matches(r'` + NTLMPattern + `')) ? '` + RefusedPath + `' : (` + CheckedPathExpression + `)`
	// NTLMPattern matches an Authorization with an NTLM message. Negotiate may wrap the message in SPNEGO, so its signature
	// NTLMSSP can have any of the three alignments of base64.
	NTLMPattern = `^(?:(?i:ntlm)(?: |$)|(?i:negotiate) [ -~]*(?:TlRMTVNT|5UTE1TU1|OVExNU1N))`
	// TwoCredentialsPattern matches repeated Authorization headers, which Envoy has joined: outside quotes, a comma is
	// followed by a scheme and not by a parameter (RFC 9110, section 11.4).
	TwoCredentialsPattern = `^(?:[ !#-~]|"[ !#-~]*")*,[A-Za-z][\w-]* [!-<>-~]`
	// MatchingExtraction is an [Extraction] for a header in which a regular expression finds something. The header, that
	// expression, the one for the whole header and the rewrite are to be put in.
	MatchingExtraction = `%%CEL(request.headers['%s'].matches(r'%s') ? re.extract(request.headers['%[1]s'], r'^%[3]s$', r'%[4]s') : '')%%`
	// CharsetExpression gives a parameter for the media types to which nginx adds one. It is to be put in.
	CharsetExpression = `'content-type' in response.headers && response.headers['content-type'].matches(r'` + TextTypesPattern + `') ? '%s' : ''`
	// TextTypesPattern matches these types.
	TextTypesPattern = `^(?i:text/(?:html|plain|xml)|application/(?:javascript|rss\+xml))$`
)

// LastSegmentExpression gives what follows the last slash of the path.
const LastSegmentExpression = `re.capture(request.url_path, '.*/(.*)')`

// UntrustedKey of a request's metadata under RealIP holds the address that UntrustedPattern has found. UntrustedFormat reads it.
const (
	UntrustedKey    = "untrusted"
	UntrustedFormat = "%DYNAMIC_METADATA(" + RealIP + ":" + UntrustedKey + ")%"
)

// SkippedEntries begins UntrustedPattern, and matches as few entries as possible.
const SkippedEntries = `^(?:\C*?,)??`

// UntrustedPattern is LastForwardedPattern for the first entry that only entries which match trusted follow. Its
// groups are empty if that entry is no address.
func UntrustedPattern(trusted string) string {
	return SkippedEntries + ` *(?:` + address + ` *|[^,]*)(?:, *(?:` + trusted + `))*,[.-~ ]*$`
}

// Extraction returns a format that rewrites a request header which contains a text and matches a regular expression,
// and is empty otherwise. Envoy compiles the expression for each use, and limits the size of its program.
// \C matches any byte: a client's invalid UTF-8 must not hide what a proxy has appended.
func Extraction(header, contains, regex, rewrite string) string {
	return fmt.Sprintf(`%%CEL(request.headers['%s'].contains('%s') ? re.extract(request.headers['%[1]s'], r'^%[3]s$', r'%[4]s') : '')%%`, header, contains, regex, rewrite)
}
