package wire

// Expressions of the plugins that authenticate consumers. The embedded gateway recognizes them
// by their text.
const (
	// Unauthenticated holds for the 401 with which key-auth, basic-auth or jwt-auth refuses a request.
	Unauthenticated = `response.code == 401 && (response.code_details.endsWith('_api_key') || response.code_details == 'missing_credentials' || ` +
		`response.code_details == 'lua_response' && !('x-consumer-username' in request.headers))`
	// KeyChallenge is the challenge of key-auth with the default realm. Such routes need no metadata.
	KeyChallenge = `apikey realm="key"`
	// RefusalChallengeExpression is RouteChallengeExpression for [Unauthenticated] requests only, with the default of key-auth.
	RefusalChallengeExpression = `!(` + Unauthenticated + `) ? '' : '` + Credentials + `' in ` + ofRoute + ` ? ` + ofRoute + `['` + Credentials + `']['` + ChallengeKey + `'] : ` +
		`'` + PrivateHeaderPrefix + `key' in request.headers && request.headers['` + PrivateHeaderPrefix + `key'].startsWith('` + BasicKeyPrefix + `') ? '` + BasicChallenge + `' : '` + KeyChallenge + `'`

	// UnclearKeyHeader has UnclearKey if APISIX would not read the first value of the key's query parameter as Envoy does.
	UnclearKeyHeader = PrivateHeaderPrefix + "key-unclear"
	// UnclearKey makes a key invalid: no client may send one that begins so.
	UnclearKey = " basic/"
	// UnclearKeyPattern matches a query in which the parameter apikey is repeated or has a plus sign.
	UnclearKeyPattern = `(?:^|&)apikey(?:=[^&]*\+|[=&](?:[!-~]*&)?apikey(?:[=&]|$))`
	// KeyQuery is the part of a route's metadata with the `name` and `pattern` of another parameter than apikey.
	KeyQuery = "key-query"
	// UnclearKeyExpression gives the value of UnclearKeyHeader.
	UnclearKeyExpression = `request.query != '' && ('` + KeyQuery + `' in ` + ofRoute + ` ? request.query.contains(` + keyQuery + `['name']) && request.query.matches(` + keyQuery + `['pattern']) : ` +
		`request.query.matches(r'` + UnclearKeyPattern + `')) ? '` + UnclearKey + `' : ''`

	keyQuery = ofRoute + `['` + KeyQuery + `']`
)
