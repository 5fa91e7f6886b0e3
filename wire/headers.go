package wire

// PrivateHeaderPrefix begins the names of headers that only the gateway sets.
const PrivateHeaderPrefix = "x-muster-"

// Private headers.
const (
	// HostHeader holds the Host without its port.
	HostHeader = PrivateHeaderPrefix + "host"
	// PathHeader holds the path without parameters.
	PathHeader = PrivateHeaderPrefix + "path"
	// RouteKeyHeader holds host and path, by which Envoy chooses a virtual host.
	RouteKeyHeader = PrivateHeaderPrefix + "route-key"
	// LoginHeader says which login a request is for.
	LoginHeader = PrivateHeaderPrefix + "login"
	// ReturnHeader holds the path to which the provider of a login is to send the browser back.
	ReturnHeader = PrivateHeaderPrefix + "return"
	// CSRFHeader holds the key by which the plugin csrf signs.
	CSRFHeader = PrivateHeaderPrefix + "csrf"
	// ClientHeader holds the client's address for limits, where the plugin real-ip says it.
	ClientHeader = PrivateHeaderPrefix + "client"
	// TextHeader of a refusal holds the text that it is to have.
	TextHeader = PrivateHeaderPrefix + "text"
	// HideHeader lists the credentials to remove from a request, each as
	// HEADER/PARAMETER.
	HideHeader = PrivateHeaderPrefix + "hide"
	// BasicHeader holds the header Authorization if that has basic credentials.
	BasicHeader = PrivateHeaderPrefix + "basic"
	// TokenHeader holds the token of a request to a route with jwt-auth, "-" until it is found.
	TokenHeader = PrivateHeaderPrefix + "token"
	// AskHeader stands in requests about which a service is asked first. For proxy-cache it lists the
	// headers that the service reads and writes.
	AskHeader = PrivateHeaderPrefix + "ask"
	// CallerHeader holds, for proxy-cache, what identified the caller before proxy-rewrite.
	CallerHeader = PrivateHeaderPrefix + "caller"
	// ReplacedHeader tells proxy-cache that response-rewrite may replace the response's body.
	ReplacedHeader = PrivateHeaderPrefix + "replaced"
	// OwnLimitHeader begins the headers that name the owner of a consumer's limit. The plugin's name follows.
	OwnLimitHeader = PrivateHeaderPrefix + "own-"
	// RandomHeader holds a random UUID, by which requests are chosen for traces.
	RandomHeader = PrivateHeaderPrefix + "random"
	// ChunkedHeader holds the request's Transfer-Encoding, which Envoy removes before filters see it.
	ChunkedHeader = PrivateHeaderPrefix + "chunked"
	// NewMethodHeader holds the method with which a request is to go upstream.
	NewMethodHeader = PrivateHeaderPrefix + "new-method"
	// MethodHeader of a response holds the request's method.
	MethodHeader = PrivateHeaderPrefix + "method"
)

// The first lines of Lua scripts, by which the embedded gateway, which runs none of them, recognises
// them.
const (
	// HideKeysScript removes the keys in HideHeader.
	HideKeysScript = "-- muster/hide-keys/1\n"
	// ResponsesScript changes responses as the route's metadata under Responses says.
	ResponsesScript = "-- muster/responses/1\n"
	// RulesResponsesScript replaces ResponsesScript where several global rules change responses. Its filter_context also has
	// the settings of each further rule, under the number of its [Instance].
	RulesResponsesScript = "-- muster/responses-of-rules/1\n"
	// ForwardAuthScript asks the service that the route's metadata under ForwardAuth names.
	ForwardAuthScript = "-- muster/forward-auth/1\n"
	// CSRFScript compares the tokens that the route's metadata under CSRF names.
	CSRFScript = "-- muster/csrf/1\n"
	// LimitTextScript gives refusals the text in TextHeader.
	LimitTextScript = "-- muster/limit-text/1\n"
	// TokenScript finds a consumer's token where the route's metadata under JWTToken says.
	TokenScript = "-- muster/jwt-token/1\n"
	// SignatureScript verifies it. It leaves the consumer's name in X-Consumer-Username, which
	// until then also holds what the token is verified by.
	SignatureScript = "-- muster/jwt-signature/1\n"
	// MethodScript changes the request's method to the one that stands behind it.
	MethodScript = "-- muster/method/1 "
	// NewMethodScript changes the request's method to the one in NewMethodHeader.
	NewMethodScript = "-- muster/new-method/1\n"
	// UserinfoScript is the first line of the script that writes X-Userinfo in standard base64.
	UserinfoScript = "-- muster/userinfo/1\n"
)

// Responses is the filter that runs ResponsesScript.
const Responses = "responses"

// JWTToken and JWTSignature are the filters that run TokenScript and SignatureScript.
const (
	JWTToken     = "jwt-token"
	JWTSignature = "jwt-signature"
)

// CSRF is the filter that runs CSRFScript.
const CSRF = "csrf"

// RealClient and RealClientText hold the client's address in the filter state, where the plugin real-ip says it.
// RealClientFormat gives it.
const (
	RealClient       = "muster.client"
	RealClientText   = "muster.client.text"
	RealClientFormat = "%FILTER_STATE(" + RealClientText + ":PLAIN)%"
)

// ClaimedClient holds in the filter state what RouteAddressExpression gives. ClaimedClientFormat reads it.
const (
	ClaimedClient       = "muster.client.claimed"
	ClaimedClientFormat = "%FILTER_STATE(" + ClaimedClient + ":PLAIN)%"
)

// Scheme holds in the filter state what replaces the X-Forwarded-Proto of a connection's requests, and
// SchemeFormat gives it. SchemeExpression writes it, once for a connection: the scheme, which is to be
// put in, or nothing for a proxy on the gateway's own machine, which knows how its client connected.
const (
	Scheme           = "muster.scheme"
	SchemeFormat     = "%FILTER_STATE(" + Scheme + ":PLAIN)%"
	SchemeExpression = `%%CEL(source.address.matches(r'^(?:127\..*|\[::1\]:.*)$') ? '' : '%s')%%`
)

// LimitText is the filter that runs LimitTextScript.
const LimitText = "limit-text"

// ForwardAuth is the filter that runs ForwardAuthScript.
const ForwardAuth = "forward-auth"
